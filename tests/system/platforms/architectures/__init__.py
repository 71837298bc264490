"""Members and their files on other architectures: ARM64, 32 bits and other page sizes."""

"""Other operating systems and architectures, and real hosts."""

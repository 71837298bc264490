"""The clients of all other APIs, some with a check of the guarantee that they rely on."""

"""The clients of a simulated cluster, some with a check of the guarantee that they rely on."""

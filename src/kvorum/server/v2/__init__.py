"""The v2 tree of a running member: proposals, reads and expiry, and its recovery from another member."""

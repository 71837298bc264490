"""The v2 tree of a running member: proposals, reads and expiry, and its agreement with other members."""

"""Decides whether a peer's certificate leads to a trusted authority, by the rules of Go's ``crypto/x509``."""

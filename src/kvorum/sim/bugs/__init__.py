"""Deliberate bugs that the checkers must find, and the patches that cause them."""

"""Deliberate bugs in Kvorum's own machinery, which test the checkers."""

"""The tables of remedies and waits, and the choice among them."""

"""Tests of the answers to an operator's questions."""

"""Trials that damage one place of one file, compare all answers with the truth, and follow the remedies."""

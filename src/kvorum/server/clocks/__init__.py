"""The times at which revisions were made, from which a restore or a revert to a time chooses its revision."""

"""The calls behind the page of keys: its tree, its editor, the history, and changes to many keys."""

"""What the rows of ``bench/harness/rows.py`` measure."""

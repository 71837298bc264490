"""What the rows of ``bench/rows.py`` measure."""

"""The calls behind each page of the console. ``console/table.py`` gives them their names."""

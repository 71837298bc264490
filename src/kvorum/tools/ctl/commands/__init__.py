"""The commands of ``kvorumctl``. ``tools/ctl/table.py`` lists them."""

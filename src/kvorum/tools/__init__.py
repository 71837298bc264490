"""The commands ``kvorumctl`` (``ctl/``) and ``kvorumutl`` (``utl/``). ``cli/`` parses their arguments."""

"""The command line of etcd's tools, for ``kvorumctl`` and ``kvorumutl``: syntax, error texts, exit codes."""

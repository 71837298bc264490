"""``kvorumutl cluster`` writes the folders of a secure cluster, and ``kvorumutl host`` works on one host.

They contact no other host to change it: the operator copies the folders, and runs each command where it
applies. Only ``commands`` is imported at the start of the tool.
"""

"""What all work in a process shares: the time of the event loop, the memory, and the operating system.

Nothing here knows a protocol or a request.
"""

"""What keeps the client correct if a signal handler raises an exception, as for Ctrl-C or Celery's limits.

Python runs a handler in the main thread, at the entry of any function, after any call of C code, and in any
loop. No ``try`` can cover all of these points. So the caller's thread never holds the only knowledge of what
must be given back. The event loop takes and releases everything, and learns of an interruption in two ways:

- A call that cannot return its result is cancelled or undone (``threads/portal.py``).
- A ``with`` statement that ends without its ``__exit__`` is left by the event loop (``blocks.py``).

The exception must also reach the program. Python drops one that is raised in a finalizer, so a recipe that
has ended leaves none to run, and code that catches the program's errors lets it pass (``signals.py``).

The client's own tasks can be interrupted as well, by a cancellation or the end of their event loop. The
objects that depend on them notice that (``background.py``).
"""

"""``raise ... from`` for compiled code, in which mypyc ignores the cause.

``scripts/package/compile_modules.py`` inserts the calls, so the source does not use this module.
"""


def caused_by(error: BaseException | type[BaseException], cause: BaseException | None) -> BaseException:
    """Return the exception to raise, with its ``__cause__`` set."""
    raised = error() if isinstance(error, type) else error
    raised.__cause__ = cause
    return raised

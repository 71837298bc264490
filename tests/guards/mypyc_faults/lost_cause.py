"""``raise ... from`` does not set ``__cause__``."""


def fail(cause: Exception | None) -> None:
    raise ValueError from cause


def main() -> None:
    for cause in (KeyError(), None):
        try:
            fail(cause)
        except ValueError as error:
            found = error.__cause__, error.__suppress_context__
        assert found == (cause, True), "the cause is lost"

"""One run of a command: settings, and the client and printer, which are created on first use.

etcdctl checks a command's words before the output format and the endpoints, and errors are reported in that
order.
"""

from collections.abc import Iterable
from functools import cached_property
from typing import Final, final

lazy from google.protobuf.message import Message

from kvorum.tools.ctl.settings import Settings
from kvorum.tools.ctl.streams import StandardStreams
lazy from kvorum.proto import rpc_pb2 as pb
lazy from kvorum.tools.ctl.client import Client, ResponseStream
lazy from kvorum.tools.ctl.printers import Printer, TerminalPrinter, printer_of


@final
class Session:
    """The context in which a command runs. ``close`` closes the connections."""

    def __init__(
        self,
        settings: Settings,
        streams: StandardStreams,
        before_dashes: int | None = None,
        *,
        given: frozenset[str] = frozenset(),
        from_folder: frozenset[str] = frozenset(),
    ) -> None:
        self._settings: Final = settings
        self.before_dashes: Final = before_dashes
        """Number of words before ``--``, or None without ``--``."""
        self.streams: Final = streams
        self.given: Final = given
        """The keys of the flags that were given."""
        self.from_folder: Final = from_folder
        """Those of them that ``--client-dir`` has given."""
        self._client: Client | None = None

    @cached_property
    def settings(self) -> Settings:
        """The settings, for which a missing password is asked. Raises CtlError.

        A command reads its data or a new password before it uses them, so that this password is neither.
        """
        user, password = self.streams.passwords.login(self._settings.user, self._settings.password)
        return self._settings._replace(user=user, password=password)

    def ask_password_before_data(self) -> None:
        """Ask for a missing password now, for a command whose input a person may be about to type."""
        self.streams.passwords.stdin_has_data = True
        _ = self.settings

    @cached_property
    def printer(self) -> Printer:
        """Return the printer for ``--write-out``. Raises CtlError for an unknown format."""
        settings, streams = self._settings, self.streams
        if "write_out" not in self.given and streams.columns():
            return TerminalPrinter(streams, hexadecimal=settings.hex)
        return printer_of(settings.write_out, streams, hexadecimal=settings.hex)

    def require_format(self, *supported: str) -> str:
        """Return the output format. Raises CtlError if the command does not support it."""
        if self.printer.format not in supported:
            raise self.printer.unsupported()
        return self.printer.format

    def call[R: Message](
        self, method: str, request: Message, response: type[R], endpoint: str | None = None
    ) -> R:
        _ = self.printer  # report an unknown format before making the call
        return self.client.call(method, request, response, endpoint)

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        return self.call("KV/Range", request, pb.RangeResponse)

    def stream[R: Message](self, method: str, request: Message, response: type[R]) -> ResponseStream[R]:
        """Send one request for a stream that must end within ``--command-timeout``."""
        _ = self.printer
        seconds = self.settings.command_timeout.seconds
        return self.client.stream(method, request, response, timeout_seconds=seconds)

    def show(self, response: Message, lines: Iterable[str]) -> None:
        """Print the lines in the format ``simple``, and the response in others."""
        if self.printer.format != "simple":
            self.printer.answer(response)
            return
        for line in lines:
            self.printer.line(line)

    @cached_property
    def client(self) -> Client:
        """The client, for streams and other direct uses."""
        self._client = Client(self.settings)
        return self._client

    def close(self) -> None:
        if self._client is not None:
            self._client.close()

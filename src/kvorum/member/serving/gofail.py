"""The HTTP interface of gofail. etcd's fault tests use it to set failpoints in a running member.

``GET /`` lists ``name=terms``, ``GET /name`` returns one, and ``GET /name/count`` returns how often it fired.
``PUT /name`` sets terms, ``PUT /failpoints`` sets several as ``name=terms;...``, and ``DELETE /name``
disables one. The interface is served only if ``GOFAIL_HTTP`` names an address. It runs in its own thread,
because a failpoint may block the member's event loop. Source: gofail ``runtime/http.go``.
"""

import socket
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final, final

from kvorum.runtime import failpoint

MAX_BODY_BYTES: Final = 64 * 1024
_NOT_FOUND: Final = "failpoint: failpoint does not exist"
_DISABLED: Final = "failpoint: failpoint is disabled"


@final
class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_arguments: Any, **_more: Any) -> None:
        """Log nothing."""

    def _answer(self, status: int, text: str = "") -> None:
        body = text.encode()
        self.send_response(status)
        if status == 405:
            self.send_header("Allow", "PUT")
        if status != 204:
            self.send_header("Content-Type", "text/plain; charset=utf-8")
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
        self.wfile.flush()

    def parse_request(self) -> bool:
        """Read the head of a request. Refuse it if a web page has sent it."""
        is_valid = super().parse_request()
        if is_valid and "Origin" in self.headers:
            self.close_connection = True
            self._answer(403, "a web page may not use failpoints\n")
            return False
        return is_valid

    def do_GET(self) -> None:
        name = self.path[1:]
        with failpoint.answering:
            if not name:
                lines = [f"{each}={(failpoint.status(each) or ('',))[0]}" for each in failpoint.ETCD_NAMES]
                self._answer(200, "\n".join(sorted(lines)) + "\n")
                return
            try:
                found = failpoint.status(name.removesuffix("/count"))
            except KeyError:
                self._answer(404, f"failed to GET: {_NOT_FOUND}\n")
                return
            if found is None:
                self._answer(500 if name.endswith("/count") else 404, f"failed to GET: {_DISABLED}\n")
            else:
                self._answer(200, str(found[1]) if name.endswith("/count") else found[0] + "\n")

    def do_PUT(self) -> None:
        length = self.headers.get("Content-Length", "0")
        if not length.isdecimal() or len(length) > 20 or int(length) > MAX_BODY_BYTES:
            self.close_connection = True
            self._answer(400, "failed ReadAll in PUT\n")
            return
        text = self.rfile.read(int(length)).decode("utf-8", "replace")
        name = self.path[1:]
        with failpoint.answering:
            try:
                pairs = failpoint.read_list(text) if name.lower() == "failpoints" else [(name, text)]
            except ValueError as error:
                self._answer(400, f"fail to parse failpoint: {error}\n")
                return
            try:
                for each, terms in pairs:
                    failpoint.set_terms(each, terms)
            except KeyError:
                self._answer(400, f"fail to set failpoint: {_NOT_FOUND}\n")
            except ValueError:
                self._answer(400, "fail to set failpoint: failpoint: could not parse terms\n")
            else:
                self._answer(204)

    def do_DELETE(self) -> None:
        with failpoint.answering:
            try:
                reason = "" if failpoint.clear_terms(self.path[1:]) else _DISABLED
            except KeyError:
                reason = _NOT_FOUND
            if reason:
                self._answer(400, f"failed to delete failpoint {reason}\n")
            else:
                self._answer(204)

    def do_POST(self) -> None:
        self.close_connection = True
        self._answer(405, "Method not allowed\n")


@final
class _Ipv6Server(ThreadingHTTPServer):
    address_family = socket.AF_INET6


def serve(address: str) -> None:
    """Serve failpoints at ``host:port`` until the process ends. If that fails, end the process."""
    host, _, port = address.rpartition(":")
    kind = _Ipv6Server if ":" in host else ThreadingHTTPServer
    try:
        server = kind((host.strip("[]"), int(port)), _Handler)
    except (OSError, OverflowError, TypeError, ValueError) as error:
        sys.stdout.write(f"listen tcp {address}: {error}\n")
        raise SystemExit(1) from None
    threading.Thread(target=server.serve_forever, name="kvorum-gofail", daemon=True).start()

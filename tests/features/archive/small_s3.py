"""A small S3 on loopback, for the responses that MinIO does not give on demand."""

import os
import re
import secrets
import ssl
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

URL = "s3://bucket/prod"


def use_store(patch, **variables):
    """Set the variables of a client. With keys, obstore never asks for the credentials of an instance."""
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            patch.delenv(name)
    for name, value in {"AWS_ACCESS_KEY_ID": "dummy", "AWS_SECRET_ACCESS_KEY": "dummy", **variables}.items():
        patch.setenv(name, value)


def error(status, code, message="Refused"):
    """Return a response as S3 gives it, with a new request ID each time."""
    fields = f"<Code>{code}</Code><Message>{message}</Message><RequestId>{secrets.token_hex(8)}</RequestId>"
    return status, f"<Error>{fields}</Error>"


def list_as_aws(keys, start):
    """Return the keys that follow ``start``. They are given in the order of their uploads."""
    return [key for key in sorted(keys) if key > start]


def list_as_seaweedfs(keys, start):
    """SeaweedFS 4.18 skips the folder that ``start`` names."""
    return [key for key in list_as_aws(keys, start) if not key.startswith(f"{start.rstrip('/')}/")]


def list_as_rclone(keys, start):
    """rclone 1.73 keeps the order of the uploads, and ignores a ``start`` that is not a key."""
    return keys[keys.index(start) + 1 :] if start in keys else keys


class SmallS3(ThreadingHTTPServer):
    """One bucket. ``refuse(request)`` may return another response, as a status and a body, or ``"drop"``."""

    request_queue_size = 64

    def __init__(self, pair=None):
        super().__init__(("127.0.0.1", 0), _Request)
        self.objects = {}
        self.pauses = [0]  # a body passes in as many parts, each after its pause in seconds
        self.refuse = lambda request: None
        self.list_keys = list_as_aws
        self.endpoint = f"{'https' if pair else 'http'}://127.0.0.1:{self.server_port}"
        if pair:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(pair.cert, pair.key)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def load(self, folder):
        """Copy the files of an archive in a folder to ``URL``."""
        for path in filter(lambda path: path.is_file(), folder.rglob("*")):
            self.objects[f"prod/{path.relative_to(folder)}"] = path.read_bytes()


class _Request(BaseHTTPRequestHandler):
    def serve(self):
        url = urlsplit(self.path)
        self.key, self.query = unquote(url.path).removeprefix("/bucket")[1:], dict(parse_qsl(url.query))
        size = int(self.headers.get("Content-Length", 0))
        self.body = b"".join(self.rfile.read(end - at) for at, end in self._parts(size))
        response = self.server.refuse(self) or self._respond(self.server.objects)
        if response == "drop":
            return
        status, body = response
        body = body if isinstance(body, bytes) else body.encode()
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", self.date_time_string())
        self.end_headers()
        with suppress(ConnectionError):
            for at, end in self._parts(len(body)):
                self.wfile.write(body[at:end])

    def _parts(self, size):
        pauses = self.server.pauses if size else []
        for number, seconds in enumerate(pauses):
            time.sleep(seconds)
            yield size * number // len(pauses), size * (number + 1) // len(pauses)

    do_GET = do_PUT = do_POST = serve  # noqa: N815

    def _respond(self, objects):
        if self.command == "PUT":
            objects[self.key] = self.body
            return 200, ""
        if self.command == "POST":
            keys = re.findall("<Key>(.*?)</Key>", self.body.decode())
            for key in keys:
                objects.pop(key, None)
            deleted = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
            return 200, f"<DeleteResult>{deleted}</DeleteResult>"
        if self.key:
            return (200, objects[self.key]) if self.key in objects else error(404, "NoSuchKey")
        prefix, start = self.query.get("prefix", ""), self.query.get("start-after", "")
        keys = self.server.list_keys([key for key in list(objects) if key.startswith(prefix)], start)
        details = "<Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified>"
        form = "<Contents><Key>{}</Key>" + details + "</Contents>"
        if "delimiter" in self.query:
            keys = {prefix + key.removeprefix(prefix).partition("/")[0] for key in keys}
            form = "<CommonPrefixes><Prefix>{}/</Prefix></CommonPrefixes>"
        return 200, f"<ListBucketResult>{''.join(map(form.format, keys))}</ListBucketResult>"

    def log_message(self, *_):
        pass

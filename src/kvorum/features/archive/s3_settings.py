"""Checks the ``AWS_`` variables before obstore reads them.

obstore takes each value literally, and meets most wrong ones only in a request, where it may panic. But
Compose passes a variable without a value as an empty one, and ``docker run --env-file`` keeps quotes.
"""

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from kvorum.features.archive.errors import ArchiveError

if TYPE_CHECKING:
    from obstore.store import ClientConfig

_KEYS: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_ENDPOINTS: Final = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
_REGIONS: Final = ("AWS_REGION", "AWS_DEFAULT_REGION")
_IN_HEADERS: Final = ("AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_TOKEN", *_REGIONS)
_READ: Final = re.compile(
    r"AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|(SESSION_)?TOKEN|(DEFAULT_)?REGION|CA_BUNDLE|CHECKSUM_ALGORITHM"
    r"|(ALLOW|CONTAINER|DISABLE|HTTP1|HTTP2|POOL|PROXY|ROLE|SSE)_\w+|ENDPOINT(_URL(_S3|_STS)?)?|\w*TIMEOUT"
    r"|CONDITIONAL_PUT|COPY_IF_NOT_EXISTS|DEFAULT_CONTENT_TYPE|IMDSV1_FALLBACK|METADATA_ENDPOINT"
    r"|RANDOMIZE_ADDRESSES|REQUEST_PAYER|S3_EXPRESS|SERVER_SIDE_ENCRYPTION|SKIP_SIGNATURE|UNSIGNED_PAYLOAD"
    r"|USER_AGENT|VIRTUAL_HOSTED_STYLE_REQUEST|WEB_IDENTITY_TOKEN_FILE)"
)
"""The variables that take effect. Others, such as ``AWS_PAGER``, belong to other programs."""
_NOT_IN_URLS: Final = re.compile(r'["<>`{}\\^|]')


def refuse_quotes(name: str, value: str) -> None:
    """Raise ArchiveError if a value still has the quotes that a shell would have removed."""
    if len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
        raise ArchiveError(f"{name} is enclosed in quotes, which have become part of the value; remove them")


def client_options() -> ClientConfig:
    """Check the variables, and return the options that obstore does not read itself. Raises ArchiveError.

    Empty variables are removed from the environment, because obstore has no other way to ignore them.
    """
    for name, value in _variables().items():
        if value.strip():
            _check(name, value)
        else:
            os.environ.pop(name, None)
    for name, other in (_KEYS, _KEYS[::-1]):
        if other in os.environ and name not in os.environ:
            raise ArchiveError(f"{name} is empty or not set, although {other} is set")
    options: ClientConfig = {"allow_http": _endpoint().startswith("http:")}
    if bundle := os.environ.get("AWS_CA_BUNDLE"):
        try:
            options["root_certificate"] = certificates = Path(bundle).read_bytes()
        except OSError as error:
            raise ArchiveError(f"cannot read AWS_CA_BUNDLE {bundle}: {str(error.strerror).lower()}") from None
        if b"-----BEGIN CERTIFICATE-----" not in certificates:
            raise ArchiveError(f"AWS_CA_BUNDLE {bundle} has no certificate in PEM format")
    return options


def needs_no_tls() -> bool:
    """Return whether all requests go to an ``http://`` endpoint. Those for a role's credentials do not."""
    return _endpoint().startswith("http:") and _KEYS[0] in os.environ


def refusal_of(error: str) -> str:
    """Return the setting because of which obstore cannot create a client, or else an empty text."""
    if lacks_authorities(error):
        return "this host has no CA certificates; install the package ca-certificates, or set AWS_CA_BUNDLE"
    if "builder error" in error and "AWS_CA_BUNDLE" in os.environ:
        return "AWS_CA_BUNDLE has a certificate that cannot be read"
    words = {word.strip('".') for word in error.partition("Valid values")[0].partition("\n")[0].split()}
    wrong = [name for name, value in _variables().items() if value in words and name not in _KEYS]
    return f"{' or '.join(wrong)} has an invalid value" if wrong else ""


def lacks_authorities(error: str) -> bool:
    """Return whether an error says that the host has no CA certificates, which obstore always loads."""
    return "No CA certificates" in error


def _variables() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if _READ.fullmatch(name)}


def _check(name: str, value: str) -> None:
    refuse_quotes(name, value.strip())
    if name in (*_ENDPOINTS, *_IN_HEADERS) and re.search(r"[^!-~]", value):
        raise ArchiveError(f"{name} contains a space, a line break or a character that is not ASCII")
    if value != value.strip():
        raise ArchiveError(f"{name} begins or ends with a space or a line break, such as that of Windows")
    if name in _REGIONS and _NOT_IN_URLS.search(value):
        raise ArchiveError(f"{name} must be the name of a region, such as eu-west-1")


def _endpoint() -> str:
    name = next(filter(os.environ.get, _ENDPOINTS), "")
    if not name:
        return ""
    endpoint = os.environ[name].lower()
    if not endpoint.startswith(("http://", "https://")):
        raise ArchiveError(f"{name} must begin with http:// or https://")
    try:
        is_valid = urlsplit(endpoint).hostname and urlsplit(endpoint).port != 0
    except ValueError:
        is_valid = False
    if not is_valid or _NOT_IN_URLS.search(endpoint):
        raise ArchiveError(f"{name} must be a URL such as https://HOST:PORT")
    return endpoint

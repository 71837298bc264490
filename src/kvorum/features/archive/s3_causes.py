"""Finds the cause of a failed S3 request in obstore's error, and names it in one line.

obstore has no attributes for the status, the error code or the network error, so they come from its text.
That text has about 600 characters, among them durations and request IDs, which differ in each attempt.
The codes are those of S3's list of error responses, and of MinIO.
"""

import html
import re
from typing import Final, NamedTuple

_MESSAGE_CHARACTERS: Final = 160
_KEYS: Final = "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_REGION: Final = "the bucket is in another region; set AWS_REGION"
_SESSION: Final = "the session token is invalid or has expired; renew AWS_SESSION_TOKEN"
_FULL: Final = "the object store is full, or the bucket has reached its quota"
_CODES: Final = {
    "AuthorizationHeaderMalformed": (
        f"the object store refuses the region or the key; check AWS_REGION, and {_KEYS}"
    ),
    "ExpiredToken": _SESSION,
    "IllegalLocationConstraintException": _REGION,
    "InvalidAccessKeyId": f"the object store does not know the access key; {_KEYS}",
    "InvalidObjectState": "a file is in cold storage, such as Glacier; restore it there first",
    "InvalidRegion": _REGION,
    "InvalidToken": _SESSION,
    "InvalidTokenId": _SESSION,
    "NoSuchBucket": "the bucket does not exist",
    "QuotaExceeded": _FULL,
    "RequestTimeTooSkewed": (
        "this machine's clock differs too much from the object store's; correct the clock"
    ),
    "SignatureDoesNotMatch": f"the secret key is wrong; {_KEYS}",
    "XMinioAdminBucketQuotaExceeded": _FULL,
    "XMinioStorageFull": _FULL,
}
_WRONG_DIGESTS: Final = ("BadDigest", "XAmzContentChecksumMismatch", "XAmzContentSHA256Mismatch")
_PASSING_CODES: Final = ("InternalError", "OperationAborted", "RequestTimeout", "SlowDown")
_PASSING_STATUSES: Final = (408, 429, 500, 502, 503, 504)
_SETUP_FAULTS: Final = {
    "without LOCATION": _REGION,
    "UnknownIssuer|BadSignature": (
        "the object store's TLS certificate is not trusted; put its CA in AWS_CA_BUNDLE"
    ),
    "CaUsedAsEndEntity": "the object store's TLS certificate is a CA's; it needs one with CA:FALSE",
    "NotValidForName": "the object store's TLS certificate is not valid for the host in AWS_ENDPOINT_URL",
    r"InvalidCertificate\( (Expired|NotValidYet)": (
        "the object store's TLS certificate has expired or is not valid yet, by this machine's clock"
    ),
    "InvalidCertificate": "the object store's TLS certificate is invalid",
    "InvalidContentType": "the object store does not use TLS; AWS_ENDPOINT_URL may need http://",
    "HTTP request to an HTTPS server": "the object store uses TLS; AWS_ENDPOINT_URL needs https://",
    "AlertReceived": "the object store refuses the TLS handshake",
    "Got invalid .* response": "the response is not that of an S3 service; check AWS_ENDPOINT_URL",
}
_NETWORK_FAULTS: Final = {
    "dns error": "the object store's host name cannot be resolved",
    "ConnectionRefused": "the object store refuses the connection",
    "kind: Timeout|TimedOut": "the request timed out",
    "kind: Connect,": "the object store cannot be reached",
    "HttpError|ContentRange|NotPartial": "the connection to the object store was interrupted",
}
"""obstore continues a broken download with a range request, whose errors hide the first one."""
_CREDENTIALS_REQUEST: Final = re.compile(
    r"Error performing \w+ \S*(/latest/(api/token|meta-data/)|/v[12]/credentials|AssumeRoleWithWebIdentity)"
)


class S3Cause(NamedTuple):
    text: str
    may_pass: bool = False
    """Whether the same request may succeed without an operator's help."""
    status: int = 0
    code: str = ""

    @property
    def is_invalid_request(self) -> bool:
        """Whether the store may object to a header. A wrong digest means that the data was damaged."""
        is_explained = self.may_pass or self.code in _CODES or self.code in _WRONG_DIGESTS
        return self.status in (400, 501) and not is_explained


def cause_of(error: str, permission: str) -> S3Cause:
    """Return the cause in the text of obstore's error. ``permission`` is the one that the request needs."""
    error = " ".join(error.split())
    said = error.partition(" Debug source")[0]
    status = int(_first(r"status code: (\d{3})", said) or 0)
    code = _first(r"<Code>([\w.]{1,60})</Code>", said) or _first(r"\(code: ([\w.]{1,60})\)$", said)
    if _CREDENTIALS_REQUEST.search(said):
        text = f"there are no keys, and the role of the pod or instance gives no credentials; {_KEYS}"
        return S3Cause(text, status in _PASSING_STATUSES)
    for faults in (_SETUP_FAULTS, {} if status or code else _NETWORK_FAULTS):
        for pattern, text in faults.items():
            if re.search(pattern, error):
                return S3Cause(text, faults is _NETWORK_FAULTS)
    if not status and not code:
        return S3Cause(_steady(re.sub(r"Error performing \w+ \S+ in .*? - ", "", said)))
    may_pass = code not in _CODES and (status in _PASSING_STATUSES or code in _PASSING_CODES)
    text = _refusal(status, code, html.unescape(_first("<Message>(.*?)</Message>", said)), permission)
    label = f"HTTP {status} {code}".strip() if status else code
    return S3Cause(
        f"{text or 'the object store is unavailable or overloaded'} ({label})", may_pass, status, code
    )


def _refusal(status: int, code: str, message: str, permission: str) -> str:
    """Return what the store's response means, or nothing if the store only asks for patience."""
    if region := _first(r"region.* is wrong; expecting '([\w-]{1,40})'", message):
        return f"{_REGION}={region}"
    if code in _CODES:
        return _CODES[code]
    if status == 507:
        return _FULL
    if code == "AccessDenied" or (status == 403 and not code):
        needed = _first(r"\b(kms:[A-Z]\w+)", message) or permission
        return f"access is denied; the request needs the permission {needed}"
    if status in _PASSING_STATUSES or code in _PASSING_CODES:
        return ""
    return "the object store refuses the request" + (message and f": {_steady(message)}")


def _first(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    return found[1] if found else ""


def _steady(text: str) -> str:
    """Return an unknown message without control characters, and without words that look like IDs or times."""
    printable = "".join(filter(str.isprintable, text[: 10 * _MESSAGE_CHARACTERS]))
    return re.sub(r"(?<!\S)(?=\S*\d)\S{12,}", "...", printable)[:_MESSAGE_CHARACTERS]

"""Reports when certificates expire."""

import json
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from kvorum.net.tls.trust.chain_link import ChainLink
from kvorum.tools.cli.errors import EXIT_ERROR, CtlError
from kvorum.tools.cli.text_table import render
from kvorum.tools.utl.cert.files import read_certificates, report_other_files

EXTEND: Final = "extend it with kvorumutl cert renew --ca"


def expiry(certificate: ChainLink) -> str:
    """Return the end of the validity in the format of RFC 3339, which sorts by time."""
    return f"{certificate.parsed.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}"


def subject(certificate: ChainLink) -> str:
    """Return a text such as ``CN=host1``."""
    return certificate.name_text()


def check_ca_expiry(ca: ChainLink, issued: ChainLink, remedy: str = "") -> None:
    """Raise CtlError if a CA has expired, and warn if it will expire before a certificate that it issued."""
    remedy = remedy or (EXTEND if ca.is_self_signed else "have it reissued")
    if ca.parsed.not_valid_after_utc < datetime.now(UTC):
        raise CtlError(EXIT_ERROR, f"the CA {subject(ca)} expired at {expiry(ca)}; {remedy}")
    warn_of_ca_expiry(ca, issued, remedy)


def warn_of_ca_expiry(ca: ChainLink, issued: ChainLink, remedy: str) -> None:
    if expiry(ca) < expiry(issued):
        problem = f"the CA {subject(ca)} expires at {expiry(ca)}, before {subject(issued)}"
        print(f"warning: {problem}; {remedy}", file=sys.stderr)


def print_list(paths: Sequence[Path], form: str) -> None:
    report_other_files(paths)
    found = [(path, certificate) for path, chain in read_certificates(paths).items() for certificate in chain]
    header = ("file", "expires", "status", "subject", "names")
    rows = [
        (str(path), expiry(cert), _status(cert), subject(cert), [str(name.value) for name in cert.names])
        for path, cert in sorted(found, key=lambda entry: expiry(entry[1]))
    ]
    texts = [(*row[:4], ",".join(row[4])) for row in rows]
    if form == "json":
        print(json.dumps([dict(zip(header, row, strict=True)) for row in rows]))
    elif form == "table":
        print(render(header, texts), end="")
    else:
        widths = [max(map(len, column)) for column in zip(*texts, strict=True)]
        for cells in texts:
            print("  ".join(map(str.ljust, cells, widths, strict=False)).rstrip())


def _status(certificate: ChainLink) -> str:
    now = datetime.now(UTC)
    days = (certificate.parsed.not_valid_after_utc - now).days
    if days < 0:
        return "expired"
    if now < certificate.parsed.not_valid_before_utc:
        return "not yet valid"
    return {0: "less than a day left", 1: "1 day left"}.get(days, f"{days} days left")

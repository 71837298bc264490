"""The kinds of clients' work and of refusals that a member counts, and that ``kvorumctl doctor`` judges."""

from typing import Final, NamedTuple

READS: Final = "reads"
WRITES: Final = "writes"
LOGINS: Final = "logins"
WATCHES: Final = "watches"
RENEWALS: Final = "lease renewals"
STREAMS: Final = "streams"
CONNECTIONS: Final = "connections"
IDLE_CONNECTIONS: Final = "idle connections"

KIND_OF_METHOD: Final = {
    **dict.fromkeys(("Range", "RangeStream", "LeaseTimeToLive", "LeaseLeases", "Leader"), READS),
    **dict.fromkeys(("Put", "DeleteRange", "Txn", "LeaseGrant", "LeaseRevoke"), WRITES),
    **dict.fromkeys(("Lock", "Unlock", "Campaign", "Proclaim", "Resign", "Observe"), "lock requests"),
    "Authenticate": LOGINS,
    "Watch": WATCHES,
    "LeaseKeepAlive": RENEWALS,
}
"""Methods for administration are left out, because a healthy member may refuse them or take long for them."""


class RefusalKind(NamedTuple):
    """``summary`` follows a member's name, and has ``{}`` for "clients" or "peers".

    A kind is not urgent if a healthy cluster can have it, as from a load balancer or a forgotten process.
    """

    summary: str
    advice: str
    is_urgent: bool = False


REFUSAL_KINDS: Final = {
    "expired_certificate": RefusalKind(
        "keeps refusing {} whose certificate has expired",
        "Renew their certificates, for example with kvorumutl cert renew. If a certificate is not valid yet,"
        " check the clocks.",
        is_urgent=True,
    ),
    "unknown_ca": RefusalKind(
        "keeps refusing {} whose certificate is from an unknown CA",
        "Give them certificates of a trusted CA, or add their CA to --trusted-ca-file (for peers,"
        " --peer-trusted-ca-file).",
        is_urgent=True,
    ),
    "revoked_certificate": RefusalKind(
        "keeps refusing {} whose certificate is revoked",
        "Give them new certificates, or stop them if they are meant to be locked out.",
    ),
    "certificate_name": RefusalKind(
        "keeps refusing {} whose certificate has a name that is not allowed",
        "Compare the certificate with the flags for allowed names, such as --client-cert-allowed-hostname and"
        " --peer-cert-allowed-cn. That of a peer must also name the address from which it connects.",
        is_urgent=True,
    ),
    "invalid_certificate": RefusalKind(
        "keeps refusing {} whose certificate is invalid",
        "Issue a new certificate that allows client authentication, for example with kvorumutl cert.",
        is_urgent=True,
    ),
    "no_certificate": RefusalKind(
        "keeps refusing {} that have no certificate",
        "Give them a certificate. If they are health checks, point them at --listen-metrics-urls.",
    ),
    "own_certificate": RefusalKind(
        "has a certificate that {} keep rejecting",
        "Give them the CA of that certificate, and check that it names the host that they dial. If it has"
        " expired, renew it, for example with kvorumutl cert renew.",
        is_urgent=True,
    ),
    "tls_version": RefusalKind(
        "keeps refusing {} that share no TLS version or cipher suite with it",
        "Upgrade them, or check --tls-min-version, --tls-max-version and --cipher-suites.",
    ),
    "plain_text": RefusalKind(
        "keeps refusing {} that send plain text to a TLS port", "Change their URLs from http to https."
    ),
    "unexpected_tls": RefusalKind(
        "keeps refusing {} that use TLS on a port without it", "Change their URLs from https to http."
    ),
    "token_signature": RefusalKind(
        "keeps refusing {} whose token was signed with another key",
        "Give all members the same keys and sign-method in --auth-token.",
        is_urgent=True,
    ),
    "invalid_token": RefusalKind(
        "keeps refusing {} that repeat an expired or unknown token",
        'Make them log in again after the error "invalid auth token", or restart them.',
    ),
    "password": RefusalKind(
        "keeps refusing {} that log in with a wrong name or password",
        "Correct their credentials. If you do not know them, someone may be guessing passwords.",
    ),
    "cluster_id": RefusalKind(
        "keeps refusing {} of another cluster",
        "Find the process at that address. If it should be a member, it has founded a cluster of its own or"
        " was restored separately, so back up its data before you replace it. Otherwise correct its peer"
        " URLs.",
    ),
    "removed_member": RefusalKind(
        "keeps refusing {} that were removed from the cluster",
        "Stop the removed member and the service that restarts it, and keep its data directory.",
    ),
}
"""The names never change, because they are the labels of ``kvorum_refusals_total``."""

"""The flags of ``kvorum grpc-proxy start``. Source: etcd ``server/etcdmain/grpc_proxy.go``."""

from typing import Final

from kvorum.config.flags import BOOL, DURATION, INT, LIST, STRING, UINT, Flag
from kvorum.proxy.limits import PROXY_REQUEST_BYTES

_MAX_INT32: Final = 2**31 - 1

_FLAGS: Final = (
    Flag("listen-addr", STRING, "127.0.0.1:23790", "Address to listen on."),
    Flag("discovery-srv", STRING, "", "Domain whose SRV records name the endpoints."),
    Flag("discovery-srv-name", STRING, "", "Suffix of the records' service name."),
    Flag("metrics-addr", STRING, "", "URL of one more listener, for health and metrics only."),
    Flag("insecure-discovery", BOOL, "false", "Accept endpoints from SRV records without valid TLS."),
    Flag("endpoints", LIST, "127.0.0.1:2379", "Comma-separated endpoints."),
    Flag("advertise-client-url", STRING, "127.0.0.1:23790", "URL at which clients reach this proxy."),
    Flag("resolver-prefix", STRING, "", "Key prefix below which proxies register themselves."),
    Flag("resolver-ttl", INT, "0", "Seconds until the registration of a stopped proxy expires."),
    Flag("namespace", STRING, "", "Prefix of all keys, which clients do not see."),
    Flag("enable-pprof", BOOL, "false", "No effect: profiles are not supported yet."),
    Flag("data-dir", STRING, "default.proxy", "Where --auto-tls keeps its certificate."),
    Flag("max-send-bytes", INT, str(PROXY_REQUEST_BYTES), "Largest request forwarded, in bytes."),
    Flag("max-recv-bytes", INT, str(_MAX_INT32), "Largest response accepted from a member, in bytes."),
    Flag("grpc-keepalive-min-time", DURATION, "5s", "Clients that ping more often are disconnected."),
    Flag("grpc-keepalive-interval", DURATION, "2h0m0s", "Time between pings to clients (0: none)."),
    Flag("grpc-keepalive-timeout", DURATION, "20s", "Timeout for a client's response to a ping."),
    Flag("max-concurrent-streams", UINT, str(2**32 - 1), "Maximum streams on one connection."),
    Flag(
        "endpoints-auto-sync-interval",
        DURATION,
        "0s",
        "Time between updates of the endpoints.",
    ),
    Flag("dial-keepalive-time", DURATION, "0s", "Time between pings to members (0: 10s)."),
    Flag("dial-keepalive-timeout", DURATION, "20s", "Timeout for a member's response to a ping."),
    Flag("permit-without-stream", BOOL, "false", "Ping members also while there are no calls."),
    Flag("cert", STRING, "", "Client certificate for connections to members."),
    Flag("key", STRING, "", "Private key for --cert."),
    Flag("cacert", STRING, "", "CA that verifies members."),
    Flag("insecure-skip-tls-verify", BOOL, "false", "Accept any certificate of a member."),
    Flag("cert-file", STRING, "", "Server certificate for clients."),
    Flag("key-file", STRING, "", "Private key for --cert-file."),
    Flag("trusted-ca-file", STRING, "", "CA that verifies clients."),
    Flag("auto-tls", BOOL, "false", "Generate a self-signed server certificate."),
    Flag("client-crl-file", STRING, "", "Revocation list (CRL) for client certificates."),
    Flag("listen-cipher-suites", LIST, "", "Cipher suites for clients, by Go's names."),
    Flag("tls-min-version", STRING, "TLS1.2", "Minimum TLS version for clients."),
    Flag("tls-max-version", STRING, "", "Maximum TLS version for clients."),
    Flag("self-signed-cert-validity", UINT, "1", "Years until the certificate of --auto-tls expires."),
    Flag("experimental-serializable-ordering", BOOL, "false", "Never return an older revision than before."),
    Flag(
        "experimental-leasing-prefix",
        STRING,
        "",
        "Prefix of the keys by which proxies own other keys, to read them locally.",
    ),
    Flag("experimental-enable-grpc-logging", BOOL, "false", "Log each call of a client when it ends."),
    Flag("debug", BOOL, "false", "Log at the debug level."),
)
FLAGS: Final = {flag.name: flag for flag in _FLAGS}
"""The flags, by name."""

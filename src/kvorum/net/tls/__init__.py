"""TLS: encrypted connections, and the checks of certificates.

    info.py                 what the flags ask for
    names.py                Go's names of cipher suites and versions
    pem.py, files.py        certificates, keys and authorities from files
    contexts.py             OpenSSL contexts from these, for members and for every client
    trust/                  Go's rules for chains, and their use in a handshake
    hosts.py                Go's rules for host names
    channel.py              one TLS session, without a socket
    transport.py            a session on a connection, as an asyncio transport
    client_hello.py         reads the first message of a client
    handshake_queue.py      the server side of handshakes, and their bounds
    dial.py                 the client side
    certificate.py, revocation.py, certificate_policy.py
                            which verified certificates are allowed
    expiry/                 when the certificates in use expire, and the warnings about that
    identity.py             the common name that a client has proved
    go_error_texts.py       errors in the words of etcd's log
    selfsigned.py           certificates for ``--auto-tls``

Deliberately not here: listening sockets, the protocols above TLS, and what the user named in a certificate
may do (``api/gate.py``).
"""

"""Renewals continue after errors, such as the one with which a stalled leader of etcd asks for a retry."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import grpc
import pytest

from kvorum.proto import rpc_pb2 as pb

pytestmark = pytest.mark.long

NOT_PRIMARY = "not a primary lessor"


@contextmanager
def member_that_answers(*script):
    """Yield the endpoint of a server that answers renewals with these TTLs and errors. The last repeats."""
    left = list(script)

    def renew(requests, context):
        for _ in requests:
            answer = left.pop(0) if len(left) > 1 else left[0]
            if isinstance(answer, str):
                context.abort(grpc.StatusCode.UNKNOWN, answer)
            yield pb.LeaseKeepAliveResponse(ID=1, TTL=answer).SerializeToString()

    methods = {"LeaseKeepAlive": grpc.stream_stream_rpc_method_handler(renew)}
    handler = grpc.method_handlers_generic_handler("etcdserverpb.Lease", methods)
    server = grpc.server(ThreadPoolExecutor(4), [handler])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"127.0.0.1:{port}"
    finally:
        server.stop(None).wait()


@pytest.mark.parametrize("error", [NOT_PRIMARY, "an error of a later release"])
def test_renewals_continue_after_an_error(kvorumctl, error):
    with member_that_answers(6, error, 1, 0) as endpoint:
        done = kvorumctl("--endpoints", endpoint, "lease", "keep-alive", "1")
    assert (done.status, done.stdout.count(b"keepalived")) == (2, 2)


def test_the_first_renewal_waits_for_a_working_leader(kvorumctl):
    with member_that_answers(NOT_PRIMARY, 9) as endpoint:
        assert b"TTL(9)" in kvorumctl("--endpoints", endpoint, "lease", "keep-alive", "1", "--once").stdout


def test_a_refusal_that_lasts_until_the_expiry_is_reported(kvorumctl):
    with member_that_answers(1, "refused for good") as endpoint:
        done = kvorumctl("--endpoints", endpoint, "lease", "keep-alive", "1")
    assert done.status != 0
    assert "refused for good" in done.error[0]

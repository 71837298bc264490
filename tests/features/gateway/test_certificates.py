"""The gateway ignores certificates, so it refuses clients whose certificate names a user."""

import json
from pathlib import Path

import pytest

from tests.features.v2.test_certificates import answer_of
from tests.support.certificates import Authority
from tests.support.process import Member, Program, etcd37, kvorum

pytestmark = pytest.mark.long


@pytest.mark.parametrize("program", [etcd37(), kvorum()], ids=lambda program: program.name)
def test_a_named_client_is_refused_while_users_are_enabled(tmp_path: Path, program: Program) -> None:
    authority = Authority(tmp_path)
    server, client = authority.issue("server"), authority.issue("root")
    flags = (
        f"--cert-file={server.cert}",
        f"--key-file={server.key}",
        f"--trusted-ca-file={authority.path}",
        "--client-cert-auth",
    )
    with Member(program, tmp_path / "data", flags=flags, client_scheme="https") as member:

        def ask(path: str, **fields: str) -> int:
            return answer_of(authority, client, member, "POST", f"/v3/{path}", json.dumps(fields))

        assert ask("auth/user/add", name="root", password="secret") == 200
        assert ask("auth/user/grant", user="root", role="root") == 200
        assert ask("kv/put", key="Zm9v") == 200
        assert ask("auth/enable") == 200
        assert ask("kv/put", key="Zm9v") == 400

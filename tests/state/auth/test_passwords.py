"""Password hashes: Go's format, computed in threads for which connections take turns, and cached."""

import asyncio
import threading
from typing import Final

import bcrypt
import pytest

from kvorum.base.steps import finish
from kvorum.errors import EtcdError
from kvorum.server.passwords import PasswordHasher, hash_in_steps, hash_now, matches_now

GO_HASH: Final = b"$2a$10$XajjQvNhvvRt5GSeFk1xFeyqRrsxkhBkUiQeg0dt.wU1qD4aFDcga"
"""The hash of ``allmine`` by golang.org/x/crypto/bcrypt (its own test vector)."""


def test_hashes_equal_gos() -> None:
    assert matches_now(b"allmine", GO_HASH)
    assert not matches_now(b"allmin", GO_HASH)
    assert not matches_now(b"allmine", b"no hash")
    assert not matches_now(b"", b"")
    assert hash_now(b"x", 4).startswith(b"$2a$04$")


@pytest.mark.parametrize("password", [b"", b"a\0b", b"x" * 72, "ü".encode() * 50])
def test_every_password_can_be_hashed(password: bytes) -> None:
    hashed = hash_now(password, 4)
    assert matches_now(password, hashed)
    assert not matches_now(b"a", hashed)


@pytest.mark.parametrize("can_start", [True, False])
@pytest.mark.long
def test_a_log_entrys_password_is_hashed_even_without_a_thread(
    can_start: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Where no thread can start, an error would leave out a user that the other members have."""

    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    if not can_start:
        monkeypatch.setattr(threading.Thread, "start", refuse)
    assert matches_now(b"secret", finish(hash_in_steps(b"secret")))


def test_only_the_first_72_bytes_count_as_in_go() -> None:
    assert matches_now(b"x" * 72 + b"other", hash_now(b"x" * 100, 4))


def test_correct_passwords_are_cached_and_wrong_ones_are_not() -> None:
    async def scenario() -> None:
        passwords = PasswordHasher(4)
        hashed = await passwords.hashed(b"secret", 1)
        assert await passwords.match(b"secret", hashed, 1)
        assert not await passwords.match(b"wrong", hashed, 1)
        passwords.close()
        assert await passwords.match(b"secret", hashed, 1), "remembered, so no thread is needed"
        with pytest.raises(EtcdError):
            await passwords.match(b"wrong", hashed, 1)

    asyncio.run(scenario())


def test_the_logins_of_one_connection_do_not_delay_others() -> None:
    async def scenario() -> None:
        passwords = PasswordHasher(4)
        hashed = hash_now(b"right", 6)
        flood = [asyncio.ensure_future(passwords.match(b"wrong", hashed, "flood")) for _ in range(40)]
        await asyncio.sleep(0)  # these start first
        assert await passwords.match(b"right", hashed, "other")
        assert sum(one.done() and one.result() is False for one in flood) <= 4, "the other one had to wait"
        assert await asyncio.gather(*flood) == [False] * 40
        passwords.close()

    asyncio.run(scenario())


def test_many_clients_with_one_password_wait_for_one_check() -> None:
    """The pods of a deployment log in at once."""

    async def scenario() -> None:
        passwords, hashed = PasswordHasher(4), hash_now(b"right", 4)
        logins = [asyncio.ensure_future(passwords.match(b"right", hashed, pod)) for pod in range(1000)]
        await logins[0]
        passwords.close()  # no further check is possible
        assert await asyncio.gather(*logins) == [True] * 1000

    asyncio.run(scenario())


def test_cancelled_logins_are_not_checked() -> None:
    async def scenario() -> None:
        passwords = PasswordHasher(4)
        hashed = hash_now(b"right", 6)
        first = asyncio.ensure_future(passwords.match(b"a", hashed, 1))
        gone = [asyncio.ensure_future(passwords.match(b"b", hashed, 1)) for _ in range(20)]
        await asyncio.sleep(0)
        for one in gone:
            one.cancel()
        assert await first is False
        assert await passwords.match(b"right", hashed, 1)
        passwords.close()

    asyncio.run(scenario())


def test_a_check_whose_client_has_given_up_serves_the_retry(monkeypatch) -> None:
    began, may_end, checks, checkpw = threading.Event(), threading.Event(), [], bcrypt.checkpw

    def slow_check(password, hashed):
        checks.append(password)
        began.set()
        assert may_end.wait(60)
        return checkpw(password, hashed)

    async def scenario() -> None:
        passwords, hashed = PasswordHasher(4), hash_now(b"right", 4)
        gone = [asyncio.ensure_future(passwords.match(one, hashed, one)) for one in (b"right", b"a", b"b")]
        assert await asyncio.to_thread(began.wait, 60)
        for one in gone:
            one.cancel()
        await asyncio.wait(gone)
        may_end.set()
        assert await passwords.match(b"right", hashed, "retry")
        passwords.close()

    monkeypatch.setattr(bcrypt, "checkpw", slow_check)
    asyncio.run(scenario())
    assert checks == [b"right"]

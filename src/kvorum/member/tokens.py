"""The token provider for ``--auth-token``, and the files with its keys.

The key files are checked every second. If one has changed, its keys are used from then on, so that keys can
be replaced without a restart. If the new files are invalid, the error is logged once, and the old keys stay
in use. Source: etcd ``server/auth/store.go`` (NewTokenProvider), ``jwt.go``, ``options.go``. etcd reads the
files only at the start.
"""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Final, final

from kvorum.net.tls.files import readable_by_others
from kvorum.net.tls.pem import blocks_of, text_of
from kvorum.runtime.system.regular_files import check_reloadable, read_file, stamp_of
from kvorum.runtime.timers import next_period
from kvorum.state.auth.tokens import SIMPLE, NoTokens, TokenOptionsError, TokenProvider, parse_token_options
from kvorum.telemetry.logging import Logger
lazy from kvorum.state.auth.jwt_tokens import KNOWN_OPTIONS, JwtKeys, JwtTokens, make_keys, parse_ttl

JWT_KEY_CHECK_SECONDS: Final = 1.0
"""How often the JWT key files are checked for changes (etcd: only at startup)."""

_NAMES: Final = ("pub-key", "priv-key")


@final
class Tokens:
    """Creates the token provider for the member's flags. ``provider`` is None for simple tokens."""

    def __init__(self, option: str, log: Logger) -> None:
        """Read the files that ``--auth-token`` names.

        Raises:
            TokenOptionsError: the options or keys are invalid.
            OSError: a file can't be read.
        """
        kind, options = parse_token_options(option)
        self._log: Final = log
        self._options: Final = options
        self._paths: Final = [options[name] for name in _NAMES if options.get(name)]
        self._task: asyncio.Task[None] | None = None
        self._jwt: JwtTokens | None = None
        self.failure = ""
        """Why the present key files cannot be loaded, or "" if they can."""
        self.provider: TokenProvider | None = None
        if kind == SIMPLE:
            log.warn("simple token is not cryptographically signed")
        elif not kind:
            self.provider = NoTokens()
        else:
            unknown = sorted(set(options) - KNOWN_OPTIONS)
            if unknown:
                log.warn("unknown JWT options", keys=unknown)
            if (path := options.get("priv-key")) and readable_by_others(path):
                log.warn(
                    "the private key of the auth tokens is readable by all users of this machine", path=path
                )
            self._stamp = list(map(stamp_of, self._paths))
            self.provider = self._jwt = JwtTokens(self._read_keys(), parse_ttl(options), time.time)

    def start(self) -> None:
        if self._jwt is not None:
            self._task = asyncio.get_running_loop().create_task(self._reload_changed_keys(self._jwt))

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def _read_keys(self) -> JwtKeys:
        public, private = (
            read_file(self._options[name]) if self._options.get(name) else b"" for name in _NAMES
        )
        method = self._options.get("sign-method", "")
        if not method.startswith("HS"):  # there, each byte of the file is part of the secret
            public, private = (text_of(blocks_of(data)) or data for data in (public, private))
        keys = make_keys(method, public, private, [self._options.get(name, "") for name in _NAMES])
        if keys.weak:
            self._log.warn("the JWT key is shorter than its algorithm requires", method=keys.method)
        return keys

    async def _reload_changed_keys(self, tokens: JwtTokens) -> None:
        # Reading a key of 4096 bits takes half a second, and a file may be on a slow disk.
        thread = ThreadPoolExecutor(1, "kvorum-jwt")
        while True:
            await next_period(JWT_KEY_CHECK_SECONDS)
            try:
                keys = await asyncio.get_running_loop().run_in_executor(thread, self._changed_keys)
            except (OSError, TokenOptionsError, RuntimeError) as error:  # RuntimeError: no thread can start
                self._log.warn("failed to reload the JWT keys; keeping the old ones", error=error)
                if not isinstance(error, RuntimeError):
                    self.failure = str(error)
            else:
                if keys is not None:
                    tokens.keys, self.failure = keys, ""
                    self._log.info("reloaded the JWT keys", method=keys.method)

    def _changed_keys(self) -> JwtKeys | None:
        """Return the keys if a file has changed."""
        known, self._stamp = self._stamp, list(map(stamp_of, self._paths))
        if self._stamp == known:
            return None
        for path in self._paths:
            check_reloadable(path)
        return self._read_keys()

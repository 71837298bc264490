"""The entry point of rate limits, and the task that follows their file."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, final

from kvorum.config.settings import Config, ConfigError
from kvorum.features.host import Host
from kvorum.features.off import RATE_LIMITED
from kvorum.features.rate_limits.budgets import Budgets
from kvorum.features.rate_limits.limit_file import Rules, read_rules
from kvorum.features.rate_limits.limiter import CallLimiter
from kvorum.net.http1.types import HttpRequest
from kvorum.runtime.system.changing_files import TLS_FILES_CHECK_SECONDS, FileSource
from kvorum.telemetry.logging import Logger
from kvorum.telemetry.problem_kinds import RELOAD, urgent
from kvorum.telemetry.problems import Problems

KINDS: Final = {
    "rate-limits": urgent("The file of --rate-limits is invalid", RELOAD),
}


@final
class RateLimits:
    """The rules of the file at the member's start. Raises ConfigError."""

    def __init__(self, config: Config) -> None:
        self._rules: Final = read_rules(config.rate_limits)

    def install(self, host: Host, is_v2_refresh: Callable[[HttpRequest], bool] | None) -> CallLimiter:
        """Return the limiter. It follows the changes of the file."""
        path, budgets = host.config.rate_limits, Budgets(host.node.timers.time)

        def apply(rules: Rules) -> None:
            budgets.set_rules(rules)
            host.calls.meter.see_all(bool(rules))
            host.log.info("loaded the rate limits", path=path, rules=len(rules))

        apply(self._rules)
        host.node.problems.add_kinds(KINDS)
        follow = partial(_follow_file, path, self._rules, apply, host.log, host.node.problems)
        host.services.add_task("rate limits", follow)
        refused = budgets.refused
        host.metrics.bind(RATE_LIMITED, lambda: {(k,): n for k, n in refused.items()})
        return CallLimiter(budgets, host.calls.callers, is_v2_refresh or (lambda _: False))


async def _follow_file(
    path: str, first: Rules, apply: Callable[[Rules], None], log: Logger, problems: Problems
) -> None:
    """Apply the file whenever it has changed, until this is cancelled. ``first`` is in force now.

    A content counts when two checks in a row have found it. So a file that is being written has no effect.
    """
    source = await asyncio.to_thread(FileSource, [path], partial(_rules_or_problem, path), lambda _: None)
    seen = source.latest
    handled: Rules | str = first
    while True:
        await asyncio.sleep(TLS_FILES_CHECK_SECONDS * 1.01)
        before, seen = seen, await source.fresh()
        if seen == before and seen != handled:
            handled = seen
            if isinstance(seen, str):
                log.warn("cannot load the rate limits; the old ones stay in force", error=seen)
                problems.report("rate-limits", seen)
            else:
                problems.clear("rate-limits")
                apply(seen)


def _rules_or_problem(path: str) -> Rules | str:
    try:
        return read_rules(path)
    except ConfigError as error:
        return str(error)

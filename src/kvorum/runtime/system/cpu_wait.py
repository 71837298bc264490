"""How long the kernel has kept a thread from running."""


def waited_for_cpu() -> float | None:
    """Return the seconds for which this thread was ready but did not run, or None if the system does not say.

    They include the throttling by a cgroup. The cgroup's own counters would not do: they add up the time of
    all CPUs, and also grow while the thread sleeps.
    """
    try:
        with open("/proc/thread-self/schedstat", "rb", buffering=0) as file:
            _, waited_ns, turns = map(int, file.read().split())
    except OSError, ValueError:
        return None
    return waited_ns / 1e9 if turns else None

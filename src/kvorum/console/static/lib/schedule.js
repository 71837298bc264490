// Decides when a page calls the cluster. A hidden page makes no calls, and slow calls are made less often.

/** The rest after a refresh, as a multiple of its time. So refreshes take about a tenth of the time. */
const REST_FACTOR = 9;
/** The longest such rest. */
const LONGEST_REST_MS = 30_000;

/** Wait, but not longer than until the signal aborts. */
export function sleep(milliseconds, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(wake, signal.aborted ? 0 : milliseconds);
    signal.addEventListener("abort", wake);

    function wake() {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    }
  });
}

/** Call `work(signal)` whenever the page becomes visible. That signal aborts when the page is hidden. */
export function whileVisible(work, signal) {
  let visible;
  const update = () => {
    visible?.abort();
    visible = new AbortController();
    if (!document.hidden) work(AbortSignal.any([signal, visible.signal]));
  };
  document.addEventListener("visibilitychange", update, { signal });
  update();
}

/** Return a function that requests a run of `refresh`. Requests during a run or its rest share one run. */
export function throttled(refresh, signal) {
  let isRunning = false;
  let isWanted = false;
  let lastMs = 0;
  return async () => {
    isWanted = true;
    if (isRunning) return;
    isRunning = true;
    try {
      while (isWanted && !signal.aborted) {
        isWanted = false;
        const began = performance.now();
        await refresh();
        const tookMs = performance.now() - began;
        // One slow run may only have waited for an election, so the faster one of the last two counts.
        const restMs = Math.min(REST_FACTOR * Math.min(tookMs, lastMs), LONGEST_REST_MS);
        lastMs = tookMs;
        await sleep(restMs, signal);
      }
    } finally {
      isRunning = false;
    }
  };
}

"""Waits until a condition holds; after a time limit, fails with the name of the condition."""

import time

LIMIT_S = 30
INTERVAL_S = 0.05


def until(holds, what, limit_s=LIMIT_S, interval_s=INTERVAL_S):
    """The first true result of `holds()`. `what` describes the condition for the error; a function
    is called for it when time is over."""
    deadline = time.monotonic() + limit_s
    while not (found := holds()):
        if time.monotonic() > deadline:
            told = what() if callable(what) else what
            raise AssertionError(f"not within {limit_s:g} s: {told}")
        time.sleep(interval_s)
    return found

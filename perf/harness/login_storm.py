"""A process that logs in over TLS with SCRAM at a fixed rate, each time on a new connection."""

import contextlib
import functools
import hashlib
import itertools
import multiprocessing
import os
import ssl
import time
from collections.abc import Callable, Iterator
from typing import Any

from kit import logins
from kit.secure import PASSWORD

from .machine import CannotMeasure, yield_to_others

PROCESSES = 16
_salted = functools.cache(hashlib.pbkdf2_hmac)


class CachingScram(logins.Scram):
    def salted(self, password: str) -> bytes:
        return _salted("sha256", password.encode(), self.salt, self.iterations)


def log_in_for_ever(address: str, user: str, per_s: float, count: Any) -> None:
    os.sched_setaffinity(0, range(os.cpu_count() or 1))
    yield_to_others()
    # Verification would cost only this process, which shares the machine with the broker.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    for due in itertools.count(time.monotonic(), 1 / per_s):
        time.sleep(max(0, due - time.monotonic()))
        with logins.connect(address, context) as connection:
            assert not CachingScram(connection, user).finish(PASSWORD)["error_code"]
        count.value += 1


@contextlib.contextmanager
def storm(address: str, user: str, per_s: float) -> Iterator[Callable[[], float]]:
    """Yields a function that returns the rate achieved so far."""
    began, counts = time.monotonic(), [multiprocessing.RawValue("q") for _ in range(PROCESSES)]
    run = functools.partial(log_in_for_ever, address, user, per_s / PROCESSES)
    processes = [multiprocessing.Process(target=run, args=(it,)) for it in counts]
    for process in processes:
        process.start()
    try:
        yield lambda: sum(it.value for it in counts) / (time.monotonic() - began)
        if not all(it.is_alive() for it in processes):
            raise CannotMeasure("a login has failed; the reason is above")
    finally:
        for process in processes:
            process.kill()
            process.join()

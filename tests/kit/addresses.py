"""Ports and subnets that no other test on this machine gets, also not in another run.

A process leases a name by binding an abstract Unix socket. The kernel ends the lease with the
process, and keeps the names of each network namespace apart.
"""

import contextlib
import random
import socket
import threading
import time
from collections.abc import Iterator

# Below the ports of outgoing connections, which could take that of a node while it restarts.
PORTS = range(10000, 21000)
# The most ports in a row that a test can ask for.
ROW = 4
# A process keeps its latest leases of each kind. No test needs more at once.
LEASES_MAX = 100

_leases: dict[str, list[socket.socket]] = {}
_lock = threading.Lock()


def _lease(name: str) -> socket.socket | None:
    holder = socket.socket(socket.AF_UNIX)
    try:
        holder.bind(f"\0highwater-tests/{name}")
    except OSError:
        holder.close()
        return None
    return holder


def number(kind: str, numbers: range) -> int:
    """One of these numbers that nobody else has leased for this kind of thing."""
    for candidate in random.SystemRandom().sample(numbers, len(numbers)):
        if holder := _lease(f"{kind}/{candidate}"):
            with _lock:
                held = _leases.setdefault(kind, [])
                held.append(holder)
                if len(held) > LEASES_MAX:
                    held.pop(0).close()
            return candidate
    raise RuntimeError(f"every {kind} in {numbers} is leased; run fewer tests at once")


def ports(count: int) -> int:
    """The first of so many ports in a row, which are free on every address."""
    assert count <= ROW
    while True:
        first = number("port", PORTS[::ROW])
        # A program other than our tests may listen there.
        with contextlib.suppress(OSError):
            for port in range(first, first + count):
                with socket.socket() as probe:
                    probe.bind(("", port))
            return first


def loopback_subnet() -> str:
    """Such as "127.64.3.", for nodes that have to use the default ports."""
    high, low = divmod(number("loopback subnet", range(2048)), 256)
    return f"127.{64 + high}.{low}."


@contextlib.contextmanager
def exclusive(name: str) -> Iterator[None]:
    """Waits until no other test uses the fixed addresses that have this name."""
    while not (holder := _lease(name)):
        time.sleep(0.2)
    with holder:
        yield

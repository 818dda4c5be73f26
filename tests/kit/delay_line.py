"""Two TAP interfaces that pass each other's frames on after a delay. Needs root, but no netem.

Unlike a proxy it also delays TCP's acknowledgements, so a socket behaves as on a long link.
"""

import contextlib
import fcntl
import multiprocessing
import os
import select
import struct
import time
from collections import deque
from collections.abc import Iterator

TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TAP, IFF_NO_PI, IFF_VNET_HDR = 0x2, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2
FRAME_BYTES_MAX = 66 << 10


@contextlib.contextmanager
def _interface(name: str) -> Iterator[int]:
    with open("/dev/net/tun", "r+b", buffering=0) as tap:
        flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR
        fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), flags))
        # Python keeps up only if packets of 64 KiB stay whole.
        fcntl.ioctl(tap, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
        yield tap.fileno()


def _forward(one: int, other: int, delay_s: float) -> None:
    parent = multiprocessing.parent_process()
    assert parent
    with contextlib.suppress(PermissionError):
        os.nice(-15)
    opposite = {one: other, other: one}
    in_flight: deque[tuple[float, int, bytes]] = deque()

    while True:
        wait_s = max(0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for source in select.select([one, other, parent.sentinel], [], [], wait_s)[0]:
            if source == parent.sentinel:
                return
            frame = os.read(source, FRAME_BYTES_MAX)
            in_flight.append((time.monotonic() + delay_s, opposite[source], frame))

        while in_flight and in_flight[0][0] <= time.monotonic():
            _, target, frame = in_flight.popleft()
            # An interface that is down rejects frames.
            with contextlib.suppress(OSError):
                os.write(target, frame)


@contextlib.contextmanager
def delay_line(one: str, other: str, delay_s: float) -> Iterator[None]:
    """Creates interfaces with these names. `delay_s` applies to each direction."""
    with _interface(one) as first, _interface(other) as second:
        processes = multiprocessing.get_context("fork")
        process = processes.Process(target=_forward, args=(first, second, delay_s), daemon=True)
        process.start()
        try:
            yield
        finally:
            process.kill()
            process.join()

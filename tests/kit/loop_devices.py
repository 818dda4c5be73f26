"""Loop devices whose queue settings may be changed. Needs root."""

import contextlib
import fcntl
from collections.abc import Iterator

from kit import addresses
from kit.waiting import until

LOOP_CTL_ADD, LOOP_CTL_REMOVE = 0x4C80, 0x4C81
# `losetup --find` takes the lowest unused device, so other programs come to these last.
NUMBERS = range(1000, 30_000)


@contextlib.contextmanager
def new_loop_device() -> Iterator[str]:
    """Yields a name such as "loop1000". The caller attaches a file, and detaches it.

    The device is removed afterwards, because it would keep our settings for its next user.
    """
    with open("/dev/loop-control", "rb") as control:
        number = _add(control.fileno())
        try:
            yield f"loop{number}"
        finally:
            until(lambda: _remove(control.fileno(), number), f"loop{number} can be removed")


def _add(control: int) -> int:
    while True:
        # A killed run leaves its device behind.
        with contextlib.suppress(FileExistsError):
            return fcntl.ioctl(control, LOOP_CTL_ADD, addresses.number("loop", NUMBERS))


def _remove(control: int, number: int) -> bool:
    """udev or a lazy unmount may keep the device open for a moment."""
    with contextlib.suppress(OSError):
        fcntl.ioctl(control, LOOP_CTL_REMOVE, number)
        return True
    return False

"""Transactions of the Python clients. The other clients' programs take the same steps."""

import contextlib
from collections.abc import Callable
from typing import Any, Protocol

from clients.checks import IS_DISTURBED, equal


class Transactional(Protocol):
    """A producer for partition 0 of one topic, whose name is also its id and its group."""

    def write(self, value: bytes, offset: int | None) -> None:
        """Begins a transaction, and waits until the record and the offset are stored."""

    def end(self, commits: bool) -> None: ...

    def close(self) -> None: ...


def checks(broker: Any) -> dict[str, Callable[[], None]]:
    def transactions() -> None:
        topic = broker.create("transactions")
        start: Callable[[str], Transactional] = broker.transactional
        with contextlib.closing(start(topic)) as first:
            first.write(b"first", 1)
            first.end(True)
            first.write(b"aborted", 2)
            first.end(False)
            first.write(b"fenced", 3)
            with contextlib.closing(start(topic)) as second:
                try:
                    first.end(True)
                except Exception as error:
                    if "fenced" not in repr(error).lower():
                        raise
                else:
                    raise AssertionError("a fenced producer has committed")
                second.write(b"last", None)
                second.end(True)
        read = broker.read(topic, at_least=2)
        equal([it.value for it in read], [b"first", b"last"], "committed records")
        # A new coordinator may write a marker again, which takes an offset.
        if not IS_DISTURBED:
            equal([it.offset for it in read], [0, 6], "their offsets")
        equal(broker.committed(topic, topic)[0], 1, "committed offset")

    return {"transactions": transactions}

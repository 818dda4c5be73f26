"""A connection that can wait for its responses, or send without reading any."""

import select
import socket
import ssl
import struct
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from kit.connection import Connection
from kit.greedy_user import QuickScram
from kit.messages import SCHEMAS, Message, errors
from kit.protocol import COORDINATOR_NOT_READY, Error
from kit.secure import PASSWORD

from .requests import Request

# A request counts as unanswered after this long. It is below all timeouts of sessions and locks,
# whose expiry would hide a fault.
TIMEOUT_S = 15
RETRIED = {*COORDINATOR_NOT_READY, Error.CONCURRENT_TRANSACTIONS}
QUIET_S, FLUSH_S = 1.5, 6
Item = TypeVar("Item")
Outcome = TypeVar("Outcome")


class Client(Connection):
    def __init__(self, port: int, tls: ssl.SSLContext | None, user: str, is_remote: bool) -> None:
        self.user, self.correlation, self.received = user, 0, bytearray()
        self.unsent: list[memoryview] = []
        self.socket = socket.socket()
        self.socket.settimeout(TIMEOUT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        # With loopback's own sizes, the kernel would take megabytes of responses from the node.
        if is_remote:
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
            # Closing resets the connection. A FIN would wait behind what the node has not read.
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.socket.connect(("127.0.0.1", port))
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        assert not errors(QuickScram(self, user).finish(PASSWORD)), f"the login of {user} fails"

    def begin(self, request: Request) -> None:
        self.socket.sendall(request.frame)

    def response_to(self, request: Request) -> Message:
        ((_, body),) = self.receive()
        return SCHEMAS[request.api].parse(request.version, body)

    def attempt(self, request: Request) -> Message:
        """The response, whatever its error codes."""
        try:
            self.begin(request)
            return self.response_to(request)
        except OSError as error:
            raise AssertionError(f"{request.api} of {self.user}: {error}") from error

    def ask(self, request: Request) -> Message:
        """The response, which has no error. Only a busy coordinator is asked again."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            response = self.attempt(request)
            if not (codes := errors(response)):
                return response
            may_retry = codes <= RETRIED and time.monotonic() < deadline
            assert may_retry, f"{request.api} of {self.user}: errors {sorted(codes)}"
            time.sleep(0.01)

    def post(self, data: bytes) -> None:
        """Sends what the socket takes now, and leaves the rest to `flush`. Ends all reading."""
        self.socket.setblocking(False)
        self.unsent.append(memoryview(data))
        self.send_some()

    def send_some(self) -> int:
        try:
            sent = self.socket.send(self.unsent[0][:256 << 10])
        except (BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError):
            return 0
        except OSError:
            # The node may close a careless connection.
            self.unsent.clear()
            return 0

        self.unsent[0] = self.unsent[0][sent:]
        if not self.unsent[0]:
            del self.unsent[0]
        return sent

    def has_input(self) -> bool:
        """Whether the node has sent something, or has closed the connection."""
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return bool(poll.poll(0))


def concurrently(function: Callable[[Item], Outcome], items: Iterable[Item]) -> list[Outcome]:
    with ThreadPoolExecutor(16) as pool:
        return list(pool.map(function, items))


def flush(clients: Sequence[Client]) -> None:
    """Sends what was posted, until the node stops reading."""
    began = progressed = time.monotonic()
    while busy := [client for client in clients if client.unsent]:
        now = time.monotonic()
        if now > min(progressed + QUIET_S, began + FLUSH_S):
            return
        if sum(client.send_some() for client in busy):
            progressed = time.monotonic()
        else:
            time.sleep(0.02)

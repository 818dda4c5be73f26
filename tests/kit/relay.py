"""A proxy in front of a broker's listener. It delays requests, and counts bytes and round trips."""

import contextlib
import queue
import socket
import socketserver
import struct
import threading
import time
from collections import Counter, deque
from typing import Any

from . import machine
from .protocol import Api


class Relay(socketserver.ThreadingTCPServer):
    """Clients connect to `address`, and the broker listens on `port`."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port, self.address = machine.free_ports(), f"127.0.0.1:{self.server_address[1]}"
        self.delay_s, self.bytes, self.fetches = 0.0, 0, 0
        # By client id: the longest chain of requests that each followed the previous response.
        self.round_trips = Counter[str]()
        self.fetching: list[socket.socket] = []
        # Gets the bytes of the responses to fetches, if it is set.
        self.fetched: list[bytes] | None = None
        # After a request of this API, no other request passes.
        self.last_api: int | None = None
        self.is_closed = False
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

    def listener(self, protocol: str = "PLAINTEXT") -> list[str]:
        """The settings of a Highwater node behind this relay."""
        pairs = (f"address=127.0.0.1:{self.port}", f"advertised={self.address}",
                 f"protocol={protocol}")
        return [f"listener.FAR.{pair}" for pair in pairs]

    def cut_fetches(self) -> None:
        """Closes the connections that have sent a fetch, as the restart of one broker does."""
        while self.fetching:
            with contextlib.suppress(OSError):
                self.fetching.pop().shutdown(socket.SHUT_RDWR)

    def finish_request(self, client: Any, _: object) -> None:
        waiting = queue.SimpleQueue[tuple[float, bytes]]()
        unanswered = deque[tuple[int, str, int]]()

        def read() -> None:
            with contextlib.suppress(OSError):
                while (frame := self._frame(client)) and not self.is_closed:
                    api, length = struct.unpack_from(">h6xh", frame, 4)
                    self.is_closed |= api == self.last_api
                    name = frame[14:14 + max(length, 0)].decode()
                    unanswered.append((api, name, self.round_trips[name] + 1))
                    if api == Api.FETCH and client not in self.fetching:
                        self.fetching.append(client)
                    waiting.put((time.monotonic() + self.delay_s, frame))
            waiting.put((0, b""))

        def respond() -> None:
            with contextlib.suppress(OSError):
                while frame := self._frame(server):
                    self._count(frame, *unanswered.popleft())
                    client.sendall(frame)
                client.shutdown(socket.SHUT_RDWR)

        with (contextlib.suppress(OSError),
              socket.create_connection(("127.0.0.1", self.port)) as server):
            for end, work in ((client, read), (server, respond)):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=work, daemon=True).start()
            for due, data in iter(waiting.get, (0, b"")):
                time.sleep(max(0, due - time.monotonic()))
                server.sendall(data)
            server.shutdown(socket.SHUT_RDWR)

    def _frame(self, end: socket.socket) -> bytes:
        """Empty at the end of the stream."""
        head = end.recv(4, socket.MSG_WAITALL)
        size = int.from_bytes(head, "big")
        body = end.recv(size, socket.MSG_WAITALL) if len(head) == 4 else b""
        self.bytes += len(head) + len(body)
        return head + body if body and len(body) == size else b""

    def _count(self, response: bytes, api: int, client_id: str, depth: int) -> None:
        self.round_trips[client_id] = max(self.round_trips[client_id], depth)
        if api == Api.FETCH:
            self.fetches += 1
            if self.fetched is not None:
                self.fetched.append(response)

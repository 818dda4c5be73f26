"""One connection to a broker: requests may be pipelined, answers are read in their order."""

import socket
import struct

from kit.encoding import string

CLIENT_ID = string("highwater-kit")


class Connection:
    def __init__(self, host, port, timeout=30.0):
        self.socket = socket.create_connection((host, port), timeout=timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.correlation = 0
        self.received = bytearray()

    @classmethod
    def to(cls, address, timeout=30.0):
        """To HOST:PORT, the first of several."""
        host, _, port = address.split(",")[0].rpartition(":")
        return cls(host.strip("[]"), int(port), timeout)

    def frame(self, api, version, body):
        """(correlation, bytes) of a request, for the caller to send in this order."""
        self.correlation += 1
        header = struct.pack(">hhi", api, version, self.correlation) + CLIENT_ID
        return self.correlation, struct.pack(">i", len(header) + len(body)) + header + body

    def send(self, api, version, body):
        correlation, frame = self.frame(api, version, body)
        self.socket.sendall(frame)
        return correlation

    def take_frames(self):
        """Splits off the whole frames received so far: (correlation, body)."""
        frames = []
        while len(self.received) >= 4:
            length = struct.unpack_from(">i", self.received)[0]
            if len(self.received) < 4 + length:
                break
            frame = bytes(self.received[4 : 4 + length])
            del self.received[: 4 + length]
            frames.append((struct.unpack_from(">i", frame)[0], frame[4:]))
        return frames

    def receive_some(self):
        data = self.socket.recv(1 << 20)
        if not data:
            raise ConnectionError("the broker closed the connection")
        self.received += data

    def receive(self):
        """The frames that have come, at least one."""
        while not (frames := self.take_frames()):
            self.receive_some()
        return frames

    def call(self, api, version, body):
        """The answer to a request that is the only one under way."""
        correlation = self.send(api, version, body)
        ((found, answer),) = self.receive()
        assert found == correlation, f"answer {found} to request {correlation}"
        return answer

    def is_closed(self):
        """Waits until the broker closes it (True) or sends something."""
        try:
            return self.socket.recv(1) == b""
        except ConnectionError:
            return True

    def close(self):
        self.socket.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

"""A TCP relay between clients and the nodes of a cluster that can delay the nodes' responses.

Each node advertises its port on the relay. Requests always pass, so a producer whose responses are
delayed has several batches in flight, as on a slow network. Nothing is dropped or reordered.
Responses are delayed only from a connection's first Produce request on, so that new producers can
still connect. After `Relay.watch`, a Fetch request has that effect too.
"""

import asyncio
import contextlib
import dataclasses
import functools
import itertools
import json
import socket
import subprocess
import sys
from collections.abc import Iterable
from typing import NamedTuple

from kit.binary import ROOT
from kit.cluster import Place

CHUNK_BYTES = 1 << 16
CONNECT_LIMIT_S = 5
# The first bytes of these requests.
PRODUCE_KEY, FETCH_KEY = b"\0\0", b"\0\1"


class Request(NamedTuple):
    """A Produce or Fetch request that has passed."""

    # Each connection to a node has a number of its own.
    connection: int
    data: bytes


class Route:
    """What the connections to one node share."""

    def __init__(self, host: str, port: int) -> None:
        self.host, self.port, self.numbers = host, port, itertools.count()
        # Responses pass while it is set.
        self.gate = asyncio.Event()
        self.gate.set()
        # The connection and the hexadecimal bytes of each request, while the node is watched.
        self.watched: list[tuple[int, str]] | None = None


class Connection:
    """One client's connection to one node. Each direction closes its target when it ends."""

    def __init__(self, route: Route) -> None:
        self.route, self.number, self.is_delayable = route, next(route.numbers), False

    def note(self, request: bytes) -> None:
        self.is_delayable |= request.startswith(PRODUCE_KEY)
        if self.route.watched is not None and request.startswith((PRODUCE_KEY, FETCH_KEY)):
            self.is_delayable = True
            self.route.watched.append((self.number, request.hex()))

    async def requests(self, client: asyncio.StreamReader, node: asyncio.StreamWriter) -> None:
        with contextlib.closing(node), contextlib.suppress(OSError, asyncio.IncompleteReadError):
            while True:
                size = await client.readexactly(4)
                request = await client.readexactly(int.from_bytes(size, "big"))
                self.note(request)
                node.write(size + request)
                await node.drain()

    async def responses(self, node: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        with contextlib.closing(client), contextlib.suppress(OSError):
            while True:
                data = await node.read(CHUNK_BYTES)
                if self.is_delayable:
                    await self.route.gate.wait()
                if not data:
                    return
                client.write(data)
                await client.drain()


async def relay(route: Route, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
    # `asyncio.run` cancels the connections that are still open when the relay stops.
    ended = contextlib.suppress(OSError, asyncio.TimeoutError, asyncio.CancelledError)
    with contextlib.closing(client), ended:
        client.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connecting = asyncio.open_connection(route.host, route.port)
        responses, node = await asyncio.wait_for(connecting, CONNECT_LIMIT_S)
        one = Connection(route)
        await asyncio.gather(one.requests(requests, node), one.responses(responses, client))


async def serve(host: str, targets: list[tuple[str, int]]) -> None:
    """Prints its ports. Then each line of standard input is an order of `Relay`, whose result it
    prints as one line. The end of the input ends the relay."""
    routes = {node: Route(*target) for node, target in enumerate(targets, 1)}
    servers = [
        await asyncio.start_server(functools.partial(relay, route), host, 0)
        for route in routes.values()
    ]
    print(json.dumps([server.sockets[0].getsockname()[1] for server in servers]), flush=True)

    while line := await asyncio.to_thread(sys.stdin.readline):
        result = None
        match json.loads(line):
            case ["delay", nodes]:
                for node, route in routes.items():
                    if node in nodes:
                        route.gate.clear()
                    else:
                        route.gate.set()
            case ["watch", node]:
                result, routes[node].watched = routes[node].watched or [], []
        print(json.dumps(result), flush=True)


class Relay:
    """Listens on `host`, with one port for each of the nodes 1, 2, ...; a context manager.

    It is a process of its own, so that the caller's work does not delay any traffic. `prefix` are
    words before its command.
    """

    def __init__(self, host: str, places: list[Place], prefix: tuple[str, ...] = ()) -> None:
        self.host, self.targets = host, dict(enumerate(places, 1))
        targets = json.dumps([(place.host, place.port) for place in places])
        self.process = subprocess.Popen(
            [*prefix, sys.executable, "-B", "-m", __name__, host, targets], cwd=ROOT / "tests",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )
        self.ports = dict(enumerate(json.loads(self._line()), 1))

    def __enter__(self) -> "Relay":
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()

    def _line(self) -> str:
        line = self.process.stdout.readline()
        assert line, f"the relay exited with code {self.process.wait()}"
        return line

    def _order(self, *words: object):
        print(json.dumps(words), file=self.process.stdin, flush=True)
        return json.loads(self._line())

    def places(self) -> list[Place]:
        """The same places, for nodes that advertise the relay."""
        host = f"HIGHWATER_ADVERTISED={self.host}"
        return [
            dataclasses.replace(place, prefix=(*place.prefix, "env", f"{host}:{self.ports[node]}"))
            for node, place in self.targets.items()
        ]

    def delay(self, nodes: Iterable[int]) -> None:
        """Holds the responses of these nodes from now on, and releases those of all others."""
        self._order("delay", list(nodes))

    def watch(self, node: int) -> list[Request]:
        """Records the node's requests from now on, and returns those since the last call."""
        return [Request(number, bytes.fromhex(it)) for number, it in self._order("watch", node)]


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1], json.loads(sys.argv[2])))

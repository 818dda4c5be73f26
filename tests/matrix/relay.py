"""A TCP relay between clients and the nodes of a cluster that can delay the nodes' responses.

Each node advertises its port on the relay. Requests always pass, so a producer whose responses are
delayed has several batches in flight, as on a slow network. Nothing is dropped or reordered.
Responses are delayed only from a connection's first Produce request on, so that new producers can
still connect.
"""

import asyncio
import contextlib
import dataclasses
import functools
import json
import socket
import subprocess
import sys
from collections.abc import Iterable

from kit.binary import ROOT
from kit.cluster import Place

CHUNK_BYTES = 1 << 16
CONNECT_LIMIT_S = 5
# The first bytes of a Produce request.
PRODUCE_KEY = bytes(2)


class Connection:
    """One client's connection to one node. Each direction closes its target when it ends."""

    def __init__(self, gate: asyncio.Event) -> None:
        self.gate, self.has_produced = gate, False

    async def requests(self, client: asyncio.StreamReader, node: asyncio.StreamWriter) -> None:
        with contextlib.closing(node), contextlib.suppress(OSError, asyncio.IncompleteReadError):
            while True:
                size = await client.readexactly(4)
                request = await client.readexactly(int.from_bytes(size, "big"))
                self.has_produced |= request.startswith(PRODUCE_KEY)
                node.write(size + request)
                await node.drain()

    async def responses(self, node: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        with contextlib.closing(client), contextlib.suppress(OSError):
            while True:
                data = await node.read(CHUNK_BYTES)
                if self.has_produced:
                    await self.gate.wait()
                if not data:
                    return
                client.write(data)
                await client.drain()


async def relay(
    host: str, port: int, gate: asyncio.Event, requests: asyncio.StreamReader,
    client: asyncio.StreamWriter,
) -> None:
    # `asyncio.run` cancels the connections that are still open when the relay stops.
    ended = contextlib.suppress(OSError, asyncio.TimeoutError, asyncio.CancelledError)
    with contextlib.closing(client), ended:
        client.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connecting = asyncio.open_connection(host, port)
        responses, node = await asyncio.wait_for(connecting, CONNECT_LIMIT_S)
        one = Connection(gate)
        await asyncio.gather(one.requests(requests, node), one.responses(responses, client))


async def serve(host: str, targets: list[tuple[str, int]]) -> None:
    """Prints its ports. Then each line of standard input lists the nodes to delay, and is confirmed
    with an empty line. The end of the input ends the relay."""
    gates, servers = [asyncio.Event() for _ in targets], []
    for target, gate in zip(targets, gates, strict=True):
        gate.set()
        servers.append(await asyncio.start_server(functools.partial(relay, *target, gate), host, 0))
    print(json.dumps([server.sockets[0].getsockname()[1] for server in servers]), flush=True)
    while line := await asyncio.to_thread(sys.stdin.readline):
        for node, gate in enumerate(gates, 1):
            if node in json.loads(line):
                gate.clear()
            else:
                gate.set()
        print(flush=True)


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

    def places(self) -> list[Place]:
        """The same places, for nodes that advertise the relay."""
        host = f"HIGHWATER_ADVERTISED={self.host}"
        return [
            dataclasses.replace(place, prefix=(*place.prefix, "env", f"{host}:{self.ports[node]}"))
            for node, place in self.targets.items()
        ]

    def delay(self, nodes: Iterable[int]) -> None:
        """Holds the responses of these nodes from now on, and releases those of all others."""
        print(json.dumps(list(nodes)), file=self.process.stdin, flush=True)
        self._line()


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1], json.loads(sys.argv[2])))

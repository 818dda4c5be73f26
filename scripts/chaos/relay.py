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
import socket
import threading
from collections.abc import Iterable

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


class Relay:
    """Listens on `host`, with one port for each of the nodes 1, 2, ...; a context manager."""

    def __init__(self, host: str, places: list[Place]) -> None:
        self.host, self.targets = host, dict(enumerate(places, 1))
        self.listeners = {node: socket.create_server((host, 0)) for node in self.targets}
        self.gates = {node: asyncio.Event() for node in self.targets}
        self.running, self.stopping = threading.Event(), asyncio.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self._serve()), daemon=True)

    def __enter__(self) -> "Relay":
        self.thread.start()
        self.running.wait()
        self.delay([])
        return self

    def __exit__(self, *_: object) -> None:
        self.loop.call_soon_threadsafe(self.stopping.set)
        self.thread.join()

    def port(self, node: int) -> int:
        return self.listeners[node].getsockname()[1]

    def places(self) -> list[Place]:
        """The same places, for nodes that advertise the relay."""
        host = f"HIGHWATER_ADVERTISED={self.host}"
        return [
            dataclasses.replace(place, prefix=(*place.prefix, "env", f"{host}:{self.port(node)}"))
            for node, place in self.targets.items()
        ]

    def delay(self, nodes: Iterable[int]) -> None:
        """Holds the responses of these nodes from now on, and releases those of all others."""

        async def change(delayed: set[int]) -> None:
            for node, gate in self.gates.items():
                if node in delayed:
                    gate.clear()
                else:
                    gate.set()

        asyncio.run_coroutine_threadsafe(change(set(nodes)), self.loop).result()

    async def _serve(self) -> None:
        self.loop = asyncio.get_running_loop()
        servers = [
            await asyncio.start_server(functools.partial(self._relay, node), sock=listener)
            for node, listener in self.listeners.items()
        ]
        self.running.set()
        await self.stopping.wait()
        for server in servers:
            server.close()

    async def _relay(
        self, node: int, requests: asyncio.StreamReader, client: asyncio.StreamWriter
    ) -> None:
        target = self.targets[node]
        # `asyncio.run` cancels the connections that are still open when the relay stops.
        ended = contextlib.suppress(OSError, asyncio.TimeoutError, asyncio.CancelledError)
        with contextlib.closing(client), ended:
            client.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connecting = asyncio.open_connection(target.host, target.port)
            responses, broker = await asyncio.wait_for(connecting, CONNECT_LIMIT_S)
            one = Connection(self.gates[node])
            await asyncio.gather(one.requests(requests, broker), one.responses(responses, client))

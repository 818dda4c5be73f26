"""The network between the clients and the nodes, which advertise its addresses.

It tells clients apart by the client id in their requests, so that a fault hits only one run.
It has its own process, because the threads of the runs would keep it from Python's global lock.
"""

import asyncio
import functools
import json
import struct
import subprocess
import sys
import threading
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import NamedTuple, cast

# A request's size, API, version and correlation id, and the length of its client id.
HEADER = struct.Struct(">ih6xh")
SIZE_BYTES = 4


class Silence(NamedTuple):
    """Selects connections by their node and by the requests that they have carried. None is any."""

    node: int | None = None
    apis: Collection[int] | None = None

    def covers(self, link: Link) -> bool:
        has_api = self.apis is None or not link.apis.isdisjoint(self.apis)
        return has_api and self.node in (None, link.node)


class Link(asyncio.Protocol):
    """A client's connection. Once it is silent, it stays open and nothing passes any more."""

    def __init__(self, network: _Network, node: int) -> None:
        self.network, self.node = network, node
        self.client_id = ""
        self.apis = set[int]()
        self.is_silent = False
        self.server: asyncio.Transport | None = None
        self.connecting: asyncio.Task[None] | None = None
        # The beginning of a request, and whole ones that the node has not got yet.
        self.partial, self.waiting = bytearray(), bytearray()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.client = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.partial += data
        while len(self.partial) >= HEADER.size:
            size, api, id_length = HEADER.unpack_from(self.partial)
            if len(self.partial) < SIZE_BYTES + size:
                break
            if not self.client_id:
                self.client_id = self.partial[HEADER.size : HEADER.size + id_length].decode()
                self.network.links[self.client_id].add(self)
            self.apis.add(api)
            self.waiting += self.partial[: SIZE_BYTES + size]
            del self.partial[: SIZE_BYTES + size]

        if silence := self.network.silences.get(self.client_id):
            self.is_silent |= silence.covers(self)
        if (trap := self.network.traps.get(self.client_id)) and trap.covers(self):
            del self.network.traps[self.client_id]
            self.is_silent = True
        self.forward()

    def forward(self) -> None:
        if self.is_silent:
            self.waiting.clear()
        if not self.waiting or self.client_id in self.network.held:
            return
        if self.server:
            self.server.write(bytes(self.waiting))
            self.waiting.clear()
        elif not self.connecting:
            self.connecting = asyncio.create_task(self._connect())

    async def _connect(self) -> None:
        try:
            self.server, _ = await asyncio.get_running_loop().create_connection(
                lambda: _Responses(self), *self.network.nodes[self.node]
            )
        except OSError:
            self.client.close()
        else:
            self.forward()

    def connection_lost(self, _: Exception | None) -> None:
        self.network.links[self.client_id].discard(self)
        if self.connecting:
            self.connecting.cancel()
        if self.server:
            self.server.close()


class _Responses(asyncio.Protocol):
    def __init__(self, link: Link) -> None:
        self.link = link

    def data_received(self, data: bytes) -> None:
        if not self.link.is_silent and not self.link.client.is_closing():
            self.link.client.write(data)

    def connection_lost(self, _: Exception | None) -> None:
        if not self.link.is_silent:
            self.link.client.close()


class _Network:
    """The state of the relay's process. `Relay` explains the commands."""

    def __init__(self, nodes: dict[int, tuple[str, int]]) -> None:
        self.nodes = nodes
        self.links = defaultdict[str, set[Link]](set)
        self.silences: dict[str, Silence] = {}
        self.traps: dict[str, Silence] = {}
        self.held = set[str]()

    def _links_of(self, clients: Iterable[str]) -> list[Link]:
        return [link for client in clients for link in self.links[client]]

    def obey(self, command: str, clients: list[str], which: Silence) -> int:
        """Returns how many open connections it concerns."""
        links = [link for link in self._links_of(clients) if which.covers(link)]
        if command in ("silence", "crash"):
            self.silences |= dict.fromkeys(clients, which)
        elif command == "forget-next":
            self.traps |= dict.fromkeys(clients, which)
        elif command == "hold":
            self.held.update(clients)
        elif command == "restore":
            self.held.difference_update(clients)
            for client in clients:
                self.silences.pop(client, None)

        for link in links:
            link.is_silent |= command in ("forget", "silence")
            if command == "crash":
                link.client.abort()
            elif command == "restore":
                link.forward()
        return len(links)


async def _serve(port: int, node_port: int, hosts: list[str]) -> None:
    network = _Network({node: (host, node_port) for node, host in enumerate(hosts, 1)})
    loop, commands = asyncio.get_running_loop(), asyncio.StreamReader()
    for node, host in enumerate(hosts, 1):
        await loop.create_server(functools.partial(Link, network, node), host, port, backlog=1024)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)

    async for line in commands:
        command, clients, which = json.loads(line)
        print(network.obey(command, clients, Silence(*which)), flush=True)


EVERYTHING = Silence()


class Relay:
    """Listens on `port` of each node's host, and connects to `node_port` there."""

    def __init__(self, port: int, node_port: int, hosts: list[str]) -> None:
        self.lock = threading.Lock()
        self.process = subprocess.Popen(
            [sys.executable, __file__, str(port), str(node_port), *hosts],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
        )
        # The first response shows that it listens.
        self.restore([])

    def _tell(self, command: str, clients: list[str], which: Silence = EVERYTHING) -> int:
        assert self.process.stdout
        with self.lock:
            print(json.dumps([command, clients, which]), file=self.process.stdin, flush=True)
            response = self.process.stdout.readline()
        assert response, f"the relay has ended with exit code {self.process.wait()}"
        return int(response)

    def forget(self, clients: list[str], which: Silence) -> int:
        """Silences open connections, as a firewall does. Returns how many."""
        return self._tell("forget", clients, which)

    def forget_next(self, client: str, which: Silence) -> None:
        """Silences only the next connection that sends such a request."""
        self._tell("forget-next", [client], which)

    def silence(self, clients: list[str], which: Silence) -> None:
        """Silences open connections for ever, and new ones until `restore`."""
        self._tell("silence", clients, which)

    def hold(self, clients: list[str]) -> None:
        """Delays all requests until `restore`, as if the clients were busy."""
        self._tell("hold", clients)

    def restore(self, clients: list[str]) -> None:
        self._tell("restore", clients)

    def crash(self, client: str) -> None:
        """The nodes see its connections close, and never hear from it again."""
        self._tell("crash", [client])

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


if __name__ == "__main__":
    asyncio.run(_serve(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:]))

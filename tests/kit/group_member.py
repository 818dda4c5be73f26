"""A member of a consumer group whose requests are written by hand.

It runs in asyncio: thousands fit into one process. The leader gives every member its own number.
"""

import asyncio
import contextlib
import struct

from kit.connection import CLIENT_ID
from kit.encoding import Reader, binary, string
from kit.protocol import COORDINATOR_NOT_READY, Api, Error

SESSION_MS, REBALANCE_MS = 60_000, 60_000
HEARTBEAT_S = 1.0
RETRY_S = 0.1


class Refused(RuntimeError):
    """A join that the coordinator refuses; `code` is its error."""

    def __init__(self, code):
        super().__init__(f"JoinGroup: error {code}")
        self.code = code


class Member:
    """One member on a connection of its own."""

    def __init__(self, host, port, group):
        self.address, self.group = (host, port), group
        self.id, self.generation, self.leads, self.rebalances = "", -1, False, 0
        self.assignment = None
        self.correlation = 0
        self.leaving = asyncio.Event()

    async def run(self):
        """Stays in the group until `leaving` is set."""
        self.reader, self.writer = await asyncio.open_connection(*self.address)
        try:
            await self.rebalance()
            while not self.leaving.is_set():
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(self.leaving.wait(), HEARTBEAT_S)
                    break
                await self.beat()
            answer = await self.call(Api.LEAVE_GROUP, 2, string(self.group) + string(self.id))
            assert Reader(answer, 4).number("h") == Error.NONE
        finally:
            self.writer.close()

    async def call(self, api, version, body):
        self.correlation += 1
        header = struct.pack(">hhi", api, version, self.correlation) + CLIENT_ID
        self.writer.write(struct.pack(">i", len(header) + len(body)) + header + body)
        size = struct.unpack(">i", await self.reader.readexactly(4))[0]
        frame = await self.reader.readexactly(size)
        assert struct.unpack_from(">i", frame)[0] == self.correlation
        return frame[4:]

    def names(self):
        """What SyncGroup and Heartbeat begin with."""
        head = string(self.group) + struct.pack(">i", self.generation)
        return head + string(self.id) + struct.pack(">h", -1)

    async def rebalance(self):
        """Joins and synchronises until it has an assignment."""
        self.assignment = None
        while True:
            error, members = await self.join()
            if error in COORDINATOR_NOT_READY or error == Error.UNKNOWN_MEMBER_ID:
                await asyncio.sleep(RETRY_S)
            elif error not in (Error.NONE, Error.MEMBER_ID_REQUIRED):
                raise Refused(error)
            if error != Error.NONE:
                continue
            error, assignment = await self.sync(members)
            if error == Error.NONE:
                self.assignment = assignment
                self.rebalances += 1
                return
            assert error == Error.REBALANCE_IN_PROGRESS, f"SyncGroup: error {error}"

    async def join(self):
        """One attempt; (error, the ids of all members where this one leads)."""
        body = string(self.group) + struct.pack(">ii", SESSION_MS, REBALANCE_MS)
        body += string(self.id) + struct.pack(">h", -1) + string("consumer")
        body += struct.pack(">i", 1) + string("range") + binary(b"subscription")
        answer = Reader(await self.call(Api.JOIN_GROUP, 5, body), 4)
        error, self.generation = answer.numbers("hi")
        # The protocol's name stands in front.
        answer.string()
        leader, self.id = answer.string(), answer.string()
        members = []
        for _ in range(answer.number("i")):
            members.append(answer.string())
            answer.string()
            answer.binary()
        self.leads = error == Error.NONE and leader == self.id
        return error, members

    async def sync(self, members):
        """(error, assignment)"""
        body = self.names() + struct.pack(">i", len(members))
        for number, name in enumerate(members):
            body += string(name) + binary(b"%d" % number)
        answer = Reader(await self.call(Api.SYNC_GROUP, 3, body), 4)
        return answer.number("h"), answer.binary()

    async def beat(self):
        answer = await self.call(Api.HEARTBEAT, 3, self.names())
        error = Reader(answer, 4).number("h")
        if error == Error.REBALANCE_IN_PROGRESS:
            await self.rebalance()
        else:
            assert error == Error.NONE, f"Heartbeat: error {error}"

"""Invalid and out-of-order requests, with the error codes that Apache Kafka has for them."""

import inspect
from dataclasses import replace

from kit import kafka
from kit.connection import Connection
from kit.consumer_protocol import heartbeat, heartbeat_body
from kit.protocol import Error
from kit.transactions import Producer, stable
from kit.waiting import until


class Codes:
    def __init__(self, address: str) -> None:
        self.address = address
        self.wrong: list[str] = []

    def expect(self, code: int, wanted: Error = Error.NONE) -> None:
        if code != wanted:
            self.wrong.append(f"line {inspect.stack()[1].lineno}: {code}, not {wanted.name}")

    def producer(self, name: str, is_v2: bool) -> Producer:
        with Connection.to(self.address) as connection:
            kafka.create_topic(connection, name)
        until(lambda: stable(self.address, name) == (0, []), "an empty list of aborted ranges")
        producer = Producer(self.address, name, name, is_v2)
        self.expect(producer.init())
        return producer

    def first_version(self) -> None:
        it, expect = self.producer("v1", False), self.expect
        expect(replace(it, id="").init(), Error.INVALID_REQUEST)
        expect(it.init(0), Error.INVALID_TRANSACTION_TIMEOUT)
        expect(it.init(3_600_000), Error.INVALID_TRANSACTION_TIMEOUT)
        expect(it.end(True), Error.INVALID_TXN_STATE)
        expect(it.end(False), Error.INVALID_TXN_STATE)
        expect(it.send("not added"), Error.INVALID_TXN_STATE)
        expect(it.send("not added", version=11), Error.TRANSACTION_ABORTABLE)
        expect(it.send_offset(1), Error.INVALID_TXN_STATE)
        expect(replace(it, topic="none").add(), Error.UNKNOWN_TOPIC_OR_PARTITION)
        expect(replace(it, id="none").add(), Error.INVALID_PRODUCER_ID_MAPPING)
        expect(replace(it, producer_id=77).add(), Error.INVALID_PRODUCER_ID_MAPPING)
        expect(replace(it, epoch=5).add(), Error.PRODUCER_FENCED)
        expect(it.add() or it.send("committed"))
        expect(it.send("plain", attributes=0), Error.INVALID_TXN_STATE)
        expect(it.send("a marker", attributes=0x30), Error.INVALID_RECORD)
        expect(it.end(True) or it.end(True))
        expect(it.end(False), Error.INVALID_TXN_STATE)
        until(lambda: stable(self.address, "v1") == (2, []), lambda: self.wrong)
        expect(it.send("late"), Error.INVALID_TXN_STATE)
        expect(it.add() or it.send("fenced") or Producer(self.address, "v1", "v1").init())
        expect(it.send("zombie"), Error.INVALID_PRODUCER_EPOCH)
        expect(it.end(True), Error.PRODUCER_FENCED)
        expect(it.init(), Error.PRODUCER_FENCED)
        assert stable(self.address, "v1") == (4, [2]), self.wrong

    def second_version(self) -> None:
        it, expect = self.producer("v2", True), self.expect
        expect(it.end(True), Error.INVALID_TXN_STATE)
        expect(it.end(False) or it.send("committed") or it.send_offset(1))
        expect(it.send_offset(2, generation=7), Error.UNKNOWN_MEMBER_ID)
        late, retry = replace(it), replace(it)
        expect(it.end(True) or retry.end(True))
        assert (it.epoch, retry.epoch) == (2, 2), (it, retry, self.wrong)
        expect(late.end(False), Error.INVALID_TXN_STATE)
        expect(replace(it, sequence=1).send("gap"), Error.OUT_OF_ORDER_SEQUENCE_NUMBER)
        expect(it.send("open"))
        expect(late.send("late"), Error.INVALID_PRODUCER_EPOCH)
        expect(late.end(True), Error.PRODUCER_FENCED)
        assert stable(self.address, "v2") == (2, []), self.wrong

    def consumer_protocol(self) -> None:
        def code(member: str, epoch: int = 0, **texts: str) -> int:
            with Connection.to(self.address) as connection:
                return int(heartbeat(connection, heartbeat_body(
                    "v1", member, epoch, b"\1", **texts
                )).code)

        self.expect(code("a", instance="i"))
        self.expect(code("b", instance="i"), Error.UNRELEASED_INSTANCE_ID)
        self.expect(code("b", assignor="none"), Error.UNSUPPORTED_ASSIGNOR)
        self.expect(code("b", pattern="["), Error.INVALID_REGULAR_EXPRESSION)
        self.expect(code("b", 1), Error.UNKNOWN_MEMBER_ID)
        self.expect(code("a", 99), Error.FENCED_MEMBER_EPOCH)
        self.expect(code("a", -2), Error.INVALID_REQUEST)
        self.expect(code(""), Error.INVALID_REQUEST)
        self.expect(code("a", -2, instance="i") or code("b", instance="i"))


def check_codes(address: str) -> None:
    codes = Codes(address)
    codes.first_version()
    codes.second_version()
    codes.consumer_protocol()
    assert not codes.wrong, "; ".join(codes.wrong)

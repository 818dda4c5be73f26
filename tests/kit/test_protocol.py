"""What the frames, records and answers written by hand are."""

import socket
import struct
import threading
import unittest
from unittest import mock

import pytest

from kit import groups, kafka, records
from kit.connection import Connection
from kit.encoding import Reader, compact_string, string, unsigned_varint, varint
from kit.protocol import Api

pytestmark = pytest.mark.middle


class Encoding(unittest.TestCase):
    def test_signed_numbers_are_zigzag(self):
        self.assertEqual(varint(-1), b"\x01")
        self.assertEqual(varint(1024), b"\x80\x10")
        for number in (0, -1, 1, 63, -64, 64, 2**31, -(2**63), 2**63 - 1):
            self.assertEqual(Reader(varint(number)).varint(), number)

    def test_strings_come_back_and_absent_ones_are_empty(self):
        fields = Reader(string("schlüssel") + b"\xff\xff" + compact_string("a") + b"\0" + b"\x05")
        self.assertEqual((fields.string(), fields.string()), ("schlüssel", ""))
        self.assertEqual((fields.compact_binary(), fields.compact_binary()), (b"a", b""))
        self.assertEqual(fields.unsigned_varint(), 5)

    def test_a_length_beyond_the_end_is_an_error(self):
        with self.assertRaises(ValueError):
            Reader(struct.pack(">h", 10) + b"short").string()
        self.assertEqual(Reader(unsigned_varint(300)).compact_count(), 299)


class Records(unittest.TestCase):
    def test_the_checksum_is_castagnoli(self):
        self.assertEqual(records.crc32c(b"123456789"), 0xE3069283)
        with mock.patch.object(records, "_compiled_crc32c", return_value=None):
            self.assertEqual(records.crc32c(b"123456789"), 0xE3069283)

    def test_lengths_counts_and_times_of_a_batch(self):
        batch = records.record_batch([b"a", b""], 7, 1, 40, timestamp=1234)
        self.assertEqual(struct.unpack_from(">i", batch, 8)[0], len(batch) - 12)
        self.assertEqual(struct.unpack_from(">iqq", batch, 23), (1, 1234, 1234))
        self.assertEqual(struct.unpack_from(">qhii", batch, 43), (7, 1, 40, 2))
        self.assertTrue(records.crc_is_right(batch))

    def test_whole_batches_are_read_and_a_cut_one_is_not(self):
        first, second = records.record_batch([b"a", b"bc"]), records.record_batch([b"d"])
        second = struct.pack(">q", 2) + second[8:]
        found = list(records.batches(first + second + first[:-1]))
        self.assertEqual(found, [(0, [b"a", b"bc"]), (2, [b"d"])])

    def test_a_changed_batch_is_noticed_unless_its_checksum_is_renewed(self):
        changed = bytearray(records.record_batch([b"value"]))
        changed[-3] ^= 1
        with self.assertRaisesRegex(AssertionError, "wrong CRC"):
            list(records.batches(changed))
        self.assertEqual(len(list(records.batches(records.with_right_crc(changed)))), 1)

    def test_what_is_no_batch_ends_them(self):
        batch = records.record_batch()
        nonsense = struct.pack(">qi", 9, 3) + bytes(60)
        self.assertEqual(list(records.whole_batches(batch + nonsense)), [(0, batch), (9, None)])


class Answering:
    """A broker of one connection that answers each request with the next of some bodies."""

    def __init__(self, test, *bodies, correlation=0):
        """`correlation` is added to the id of each request."""
        listener = socket.create_server(("127.0.0.1", 0))
        test.addCleanup(listener.close)
        self.asked = []

        def serve():
            connection, _ = listener.accept()
            with connection, connection.makefile("rb") as requests:
                for body in bodies:
                    size = struct.unpack(">i", requests.read(4))[0]
                    request = requests.read(size)
                    api, version, number = struct.unpack_from(">hhi", request)
                    self.asked.append((api, version, request))
                    frame = struct.pack(">i", number + correlation) + body
                    connection.sendall(struct.pack(">i", len(frame)) + frame)

        thread = threading.Thread(target=serve)
        thread.start()
        self.connection = Connection("127.0.0.1", listener.getsockname()[1], timeout=10)
        # In the order in which they were added, the last first.
        test.addCleanup(thread.join)
        test.addCleanup(self.connection.close)


class Requests(unittest.TestCase):
    def test_an_answer_to_another_request_is_noticed(self):
        broker = Answering(self, b"", correlation=1)
        with self.assertRaisesRegex(AssertionError, "answer 2 to request 1"):
            broker.connection.call(Api.METADATA, 1, b"")

    def test_a_closed_connection_is_an_error_and_no_answer(self):
        broker = Answering(self)
        with self.assertRaises(ConnectionError):
            broker.connection.receive()
        self.assertTrue(broker.connection.is_closed())

    def test_produce_gives_error_and_offset(self):
        head = struct.pack(">i", 1) + string("orders") + struct.pack(">ii", 1, 3)
        broker = Answering(self, head + struct.pack(">hqqqi", 0, 41, -1, 0, 0))
        batch = records.record_batch()
        self.assertEqual(kafka.produce(broker.connection, "orders", batch, 3), (0, 41))
        api, version, request = broker.asked[0]
        self.assertEqual((api, version), (Api.PRODUCE, 8))
        self.assertTrue(request.endswith(struct.pack(">ii", 3, len(batch)) + batch))

    def test_fetch_passes_over_aborted_transactions(self):
        body = struct.pack(">ihii", 0, 0, 0, 1) + string("orders") + struct.pack(">ii", 1, 0)
        body += struct.pack(">hqqqi", 0, 9, 9, 2, 1) + bytes(16) + struct.pack(">ii", -1, 3)
        broker = Answering(self, body + b"abc")
        self.assertEqual(kafka.fetch(broker.connection, "orders", 0, 2), (0, 9, 2, b"abc"))

    def test_the_first_error_of_committed_offsets_counts_and_all_are_read(self):
        one = struct.pack(">iqi", 0, 5, -1) + string("") + struct.pack(">h", 14)
        two = struct.pack(">iqi", 1, 6, -1) + string("note") + struct.pack(">h", 15)
        body = struct.pack(">ii", 0, 1) + string("orders") + struct.pack(">i", 2) + one + two
        found = groups.parse_offset_fetch(body + struct.pack(">h", 0))
        self.assertEqual(found, (14, {0: 5, 1: 6}))

    def test_a_refused_topic_is_an_error_with_its_code(self):
        body = struct.pack(">ii", 0, 1) + string("a/b") + struct.pack(">hh", 17, -1)
        broker = Answering(self, body)
        with self.assertRaisesRegex(AssertionError, "a/b: error 17"):
            kafka.create_topic(broker.connection, "a/b")

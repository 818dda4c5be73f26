"""A history of each class has to be found, and what Kafka allows has to pass."""

import unittest

import pytest

from histories.analysis import CLASSES, analyse

pytestmark = pytest.mark.middle


class Recorder:
    """Writes a history by hand; each operation ends before the next one begins."""

    def __init__(self):
        self.history = []

    def note(self, process, kind, f, value, **more):
        index = len(self.history)
        operation = {"index": index, "type": kind, "f": f, "process": process, "time": index}
        self.history.append(operation | {"value": value} | more)

    def send(self, process, *records, key=0, how="ok"):
        """Records are (offset, value), or values whose offset nobody knows."""
        values = [one[1] if isinstance(one, tuple) else one for one in records]
        self.note(process, "invoke", "send", [["send", key, value] for value in values])
        told = [list(one) if isinstance(one, tuple) else one for one in records]
        self.note(process, how, "send", [["send", key, one] for one in told])

    def poll(self, process, *records, key=0, **more):
        self.note(process, "invoke", "poll", [["poll"]])
        pairs = {key: [list(one) for one in records]} if records else {}
        self.note(process, "ok", "poll", [["poll", pairs]], **more)

    def take(self, process, f, *keys, **more):
        self.note(process, "invoke", f, list(keys), **more)
        self.note(process, "ok", f, list(keys), **more)

    def found(self):
        analysis = analyse(self.history)
        return set(analysis.anomalies), set(analysis.legal)


A, B, C, D = (0, 10), (1, 11), (2, 12), (3, 13)


class Anomalies(unittest.TestCase):
    def setUp(self):
        self.clients = Recorder()

    def expect(self, *anomalies, legal=()):
        self.assertEqual(self.clients.found(), (set(anomalies), set(legal)))
        self.assertLessEqual({*anomalies, *legal}, set(CLASSES))

    def send_each(self, *records, process=0):
        for record in records:
            self.clients.send(process, record)

    def test_a_good_history_has_none(self):
        self.clients.take(1, "assign", 0)
        self.send_each(A, B)
        self.clients.poll(1, A)
        self.clients.send(0, C, D)
        self.clients.poll(1, B, C)
        self.clients.poll(1)
        self.clients.poll(1, D)
        self.expect()

    def test_lost_write(self):
        self.send_each(A, B, C)
        self.clients.poll(1, A, C)
        self.expect("lost-write", "unseen", "int-poll-skip")

    def test_a_lost_write_is_found_where_another_one_has_its_offset(self):
        self.send_each(A, B)
        self.clients.send(2, 12, how="info")
        self.clients.poll(1, A, (1, 12))
        self.expect("lost-write", "unseen", "inconsistent-offsets")

    def test_unseen(self):
        self.send_each(A, B)
        self.clients.poll(1, A)
        self.expect("unseen")

    def test_a_record_is_unseen_though_its_offset_was_not_told(self):
        self.clients.send(0, (None, 10))
        self.clients.send(0, (None, 11))
        self.clients.poll(1, A)
        self.expect("unseen")

    def test_inconsistent_offsets(self):
        self.send_each(A)
        self.clients.send(2, 11, how="info")
        self.clients.poll(1, A)
        self.clients.poll(3, (0, 11))
        self.expect("inconsistent-offsets")

    def test_duplicate(self):
        self.send_each(A)
        self.clients.poll(1, A, (1, 10))
        self.expect("duplicate", "int-nonmonotonic-poll")

    def test_aborted_read(self):
        self.clients.send(0, 10, how="fail")
        self.clients.poll(1, A)
        self.expect("G1a")

    def test_a_record_that_nobody_sent(self):
        self.clients.poll(1, A)
        self.expect("never-sent")

    def test_poll_skip(self):
        self.send_each(A, B, C)
        self.clients.take(1, "assign", 0)
        self.clients.poll(1, A)
        self.clients.poll(1, C)
        self.clients.poll(2, A, B, C)
        self.expect("poll-skip")

    def test_nonmonotonic_poll(self):
        self.send_each(A, B)
        self.clients.take(1, "assign", 0)
        self.clients.poll(1, A, B)
        self.clients.poll(1, B)
        self.expect("nonmonotonic-poll")

    def test_within_one_poll(self):
        self.send_each(A, B, C)
        self.clients.poll(1, A, C)
        self.clients.poll(2, A, B, A)
        self.expect("int-poll-skip", "int-nonmonotonic-poll")

    def test_within_one_send(self):
        self.clients.send(0, B, A)
        self.clients.poll(1, A, B)
        self.expect("int-nonmonotonic-send")

    def test_nonmonotonic_send(self):
        self.clients.send(0, (1, 11))
        self.clients.send(0, (0, 10))
        self.clients.poll(1, A, B)
        self.expect("nonmonotonic-send", "G0-realtime")

    def test_a_later_record_in_front_of_an_acknowledged_one(self):
        self.clients.send(0, (1, 11))
        self.clients.send(1, (0, 10))
        self.clients.poll(2, A, B)
        self.expect("G0-realtime")

    def test_a_group_that_leaves_a_record_out(self):
        self.send_each(A, B, C)
        self.clients.take(1, "subscribe", 0, group="readers")
        self.clients.poll(1, A)
        self.clients.poll(1, C)
        self.clients.poll(2, A, B, C)
        self.expect("group-skip", legal=["poll-skip"])

    def test_an_operation_without_end(self):
        self.clients.note(0, "invoke", "send", [["send", 0, 10]])
        self.expect("unfinished")

    def test_precommitted_read(self):
        self.clients.note(0, "invoke", "txn", [["send", 0, 10], ["poll"]])
        self.clients.note(0, "ok", "txn", [["send", 0, [0, 10]], ["poll", {0: [[0, 10]]}]])
        self.expect("precommitted-read")


class Legal(unittest.TestCase):
    """What Kafka allows."""

    expect, setUp, send_each = Anomalies.expect, Anomalies.setUp, Anomalies.send_each

    def test_records_of_others_come_between_those_of_one_send(self):
        self.clients.note(0, "invoke", "send", [["send", 0, 10], ["send", 0, 12]])
        self.clients.send(1, B)
        self.clients.note(0, "ok", "send", [["send", 0, [0, 10]], ["send", 0, [2, 12]]])
        self.clients.poll(2, A, B, C)
        self.expect(legal=["int-send-skip"])

    def test_a_member_goes_on_elsewhere_after_a_rebalance(self):
        self.send_each(A, B, C, D)
        for process in (1, 2):
            self.clients.take(process, "subscribe", 0, group="readers")
        self.clients.poll(1, A)
        self.clients.poll(2, B, C)
        self.clients.poll(1, D)
        self.clients.poll(2, B, C, **{"rebalance-log": [{"keys": [0]}]})
        self.expect(legal=["poll-skip", "nonmonotonic-poll"])

    def test_one_poll_around_a_rebalance(self):
        self.send_each(A, B)
        self.clients.take(1, "subscribe", 0, group="readers")
        self.clients.poll(1, A, B, A, B, **{"rebalance-log": [{"keys": [0]}]})
        self.expect()

    def test_a_reader_begins_anew(self):
        self.send_each(A, B)
        self.clients.take(1, "assign", 0)
        self.clients.poll(1, A, B)
        self.clients.take(1, "assign", 0, **{"seek-to-beginning?": True})
        self.clients.poll(1, A, B)
        self.expect()

    def test_what_nobody_knows_may_be_there_or_not(self):
        self.clients.send(0, 10, how="info")
        self.clients.send(2, 99, how="info")
        self.clients.send(3, 98, how="fail")
        self.clients.poll(1, A)
        self.expect()

    def test_offsets_may_have_gaps(self):
        self.send_each((0, 10), (5, 11))
        self.clients.poll(1, (0, 10), (5, 11))
        self.expect()


class Lag(unittest.TestCase):
    def test_a_reader_lags_from_when_a_record_is_known_to_when_a_poll_without_it_begins(self):
        clients = Recorder()
        clients.take(1, "assign", 0)
        clients.send(0, A)  # acknowledged at 3
        clients.poll(1, A)
        clients.send(0, B)  # at 7
        clients.poll(1)  # begins at 8
        clients.poll(1)  # at 10
        clients.poll(1, B)
        self.assertEqual(analyse(clients.history).lag_ns_max, 10 - 7)

    def test_what_was_before_the_first_fault_does_not_count(self):
        clients = Recorder()
        clients.take(1, "assign", 0)
        clients.send(0, A)
        for _ in range(5):
            clients.poll(1)
        clients.note("nemesis", "info", "nothing", "")  # at 14
        clients.poll(1)  # begins at 15
        self.assertEqual(analyse(clients.history).lag_ns_max, 15 - 14)

    def test_whoever_goes_back_to_the_beginning_does_not_count(self):
        clients = Recorder()
        clients.send(0, A)
        clients.send(0, B)
        clients.take(1, "assign", 0, **{"seek-to-beginning?": True})
        clients.poll(1, A)
        self.assertEqual(analyse(clients.history).lag_ns_max, 0)

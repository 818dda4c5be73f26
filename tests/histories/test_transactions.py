"""Each transactional anomaly is found, and an unknown outcome may go either way."""

import unittest

import pytest

from histories.transactions import History, anomalies

pytestmark = pytest.mark.middle

LINES = ["invoke a 2", "ok a", "invoke b 1", "fail b", "invoke unknown 1"]
WHOLE = {(0, 0): (1, "a"), (1, 0): (2, "a")}


def names(final, live=None):
    return set(anomalies(History(LINES), {1, 2}, live or final, final))


class Anomalies(unittest.TestCase):
    def test_legal_histories(self):
        self.assertEqual(names(WHOLE), set())
        self.assertEqual(names(WHOLE | {(0, 2): (3, "unknown")}), set())

    def test_aborted_reads(self):
        for name in ("b", "never-ended"):
            more = WHOLE | {(0, 2): (3, name)}
            self.assertEqual(names(more), {"G1a"})
            self.assertEqual(names(WHOLE, more), {"G1a", "inconsistent-offsets"})

    def test_missing_and_repeated_records(self):
        self.assertEqual(names({}), {"lost-write", "unseen"})
        self.assertEqual(names({(0, 0): (1, "a")}), {"torn-transaction", "unseen"})
        self.assertEqual(names(WHOLE | {(0, 2): (1, "unknown")}), {"duplicate"})

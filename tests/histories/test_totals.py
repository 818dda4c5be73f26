"""What a short-lived producer can suffer is counted, and each record only once."""

import unittest

import pytest

from histories import test_analysis
from histories.analysis import analyse
from histories.totals import totals

pytestmark = pytest.mark.middle


class Totals(unittest.TestCase):
    def setUp(self):
        self.clients = test_analysis.Recorder()

    def expect(self, lost=0, duplicated=0, reordered=0):
        expected = {"lost": lost, "duplicated": duplicated, "reordered": reordered}
        self.assertEqual(totals(analyse(self.clients.history)), expected)

    def test_a_record_acknowledged_without_an_offset_may_be_stored(self):
        self.clients.send(0, (None, 10), (1, 11))
        self.clients.poll(1, (0, 10), (1, 11))
        self.expect()

    def test_a_record_acknowledged_without_an_offset_may_be_lost(self):
        self.clients.send(0, (None, 10), (0, 11))
        self.clients.poll(1, (0, 11))
        self.expect(lost=1)

    def test_a_lost_record_counts_once(self):
        self.clients.send(0, (0, 10), (1, 11))
        self.clients.poll(1, (1, 11))
        self.expect(lost=1)

    def test_a_record_stored_three_times_counts_once(self):
        self.clients.send(0, (2, 10))
        self.clients.poll(1, (0, 10))
        self.clients.poll(2, (1, 10))
        self.expect(duplicated=1)

    def test_a_duplicate_is_not_counted_as_reordered(self):
        self.clients.send(0, (2, 10), (3, 11))
        self.clients.poll(1, (0, 10), (1, 11), (2, 10), (3, 11))
        self.expect(duplicated=2)

    def test_a_retry_that_was_overtaken_is_reordered(self):
        self.clients.send(0, (1, 10), (0, 11))
        self.clients.poll(1, (0, 11), (1, 10))
        self.expect(reordered=1)

    def test_a_missing_record_does_not_hide_the_order_of_its_neighbours(self):
        self.clients.send(0, (1, 10), 11, (0, 12), how="info")
        self.clients.poll(1, (0, 12), (1, 10))
        self.expect(reordered=1)

    def test_an_overtaking_send_counts_once(self):
        self.clients.send(0, (1, 10))
        self.clients.send(0, (0, 11))
        self.clients.poll(1, (0, 11), (1, 10))
        self.expect(reordered=1)

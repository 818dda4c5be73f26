"""What is made of the lines of a producer."""

import unittest

import pytest

from timing.producers import Outcomes, percentile

pytestmark = pytest.mark.middle


def outcomes_of(*lines):
    outcomes = Outcomes(partitions=2)
    for line in lines:
        outcomes.note(line)
    return outcomes


class OutcomesTest(unittest.TestCase):
    def test_a_partition_that_waits_is_not_hidden_by_one_that_answers(self):
        outcomes = outcomes_of("ready", "record 0 10 11 0", "record 2 30 31 1", "record 4 50 51 2")
        self.assertFalse(outcomes.are_past(15))
        outcomes.note("record 1 20 90 0")
        self.assertTrue(outcomes.are_past(15))
        self.assertFalse(outcomes.are_past(25))

    def test_a_record_counts_that_was_under_way_when_something_began(self):
        outcomes = outcomes_of("record 0 10 11 0", "record 1 20 90 0", "record 2 30 31 1")
        self.assertEqual([one.due_ns for one in outcomes.between(22, 28)], [20])

    def test_a_failure_has_its_reason(self):
        outcomes = outcomes_of("record 0 10 11 0", "record 1 20 90 -1 _MSG_TIMED_OUT")
        self.assertEqual([one.error for one in outcomes.records], ["", "_MSG_TIMED_OUT"])

    def test_a_percentile_of_few_is_the_largest(self):
        self.assertEqual(percentile(range(1, 21), 99), 20)
        self.assertEqual(percentile(range(1, 1001), 99.9), 999)

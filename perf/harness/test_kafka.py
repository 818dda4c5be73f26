"""Tests of what comparisons with Kafka rely on: its settings, and the load generator's report."""

import unittest

import pytest

from harness import kafka
from harness.load_generator import checked, series_of
from harness.machine import CannotMeasure

pytestmark = pytest.mark.middle


class LoadGeneratorTest(unittest.TestCase):
    def run_of(self, **changes):
        series = {"name": "produce", "records": 10, "errors": 0, "records_per_s": 5.0,
                  "latency": {"samples": 10, "p50_us": 1.0, "p99_us": 2.0}} | changes
        return {"label": "5/s", "rate_target_per_s": 5.0, "series": [series]}

    def test_errors_and_silence_are_no_measurement(self):
        self.assertEqual(checked(self.run_of(), "produce")["records"], 10)
        for run in (self.run_of(errors=1), self.run_of(records=0), self.run_of(name="fetch")):
            with self.assertRaises(CannotMeasure):
                checked(run, "produce")

    def test_one_run_is_expected(self):
        with self.assertRaises(CannotMeasure):
            series_of({"runs": [self.run_of(), self.run_of()]}, "produce")


class KafkaSettingsTest(unittest.TestCase):
    def test_a_node_does_not_flush(self):
        self.assertNotIn("flush", kafka.node_properties(1))

    def test_threads_fit_the_cores(self):
        lines = kafka.node_properties(2).splitlines()
        self.assertEqual(lines, ["num.network.threads=2", "num.io.threads=4"])

    def test_java_gets_a_fixed_heap_and_the_documented_collector(self):
        options = kafka.JAVA_OPTIONS
        self.assertIn("-Xms1g", options)
        self.assertIn("-Xmx1g", options)
        self.assertIn("-XX:+UseG1GC", options)

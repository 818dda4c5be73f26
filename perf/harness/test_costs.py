"""Tests of the counters and the rounds behind `perf/run costs`, `replay` and `scaling`."""

import struct
import sys
import unittest

import pytest

from kit import machine

from .counters import Work, counting_copies, per_unit
from .windows import Sample, alternate

pytestmark = pytest.mark.middle


class Costs(unittest.TestCase):
    def test_idle_ticks_are_subtracted_but_device_writes_are_not(self):
        loaded = {"system calls": 500, "device bytes": 4 << 20, "page faults": 6}
        idle = {"system calls": 200, "device bytes": 1 << 20, "page faults": 2}
        self.assertEqual(per_unit(loaded, idle, Work(requests=100, batch_bytes=2 << 20)),
                         {"system calls": 3, "device bytes": 2, "page faults": 3})

    def test_the_preloaded_library_counts_copied_and_zeroed_bytes(self):
        program = "zeros = bytes(20_000_000); bytearray(zeros); bytearray(zeros)"
        with machine.directory("copies") as work:
            machine.run(*counting_copies(work, "test"), sys.executable, "-S", "-c", program)
            copied, zeroed = struct.unpack("QQ", (work / "test.copies").read_bytes())
        self.assertAlmostEqual(copied, 40e6, delta=3e6)
        self.assertAlmostEqual(zeroed, 20e6, delta=3e6)

    def test_a_rate_includes_the_final_sync(self):
        sample = Sample({"records": 1_000_000, "seconds": 1}, sync_s=3, cpu_s=0)
        self.assertEqual(sample.mb_per_s, 256)

    def test_the_side_that_begins_changes(self):
        turn = iter(range(4)).__next__
        self.assertEqual(alternate("test", 2, {"a": turn, "b": turn}), {"a": [0, 3], "b": [1, 2]})

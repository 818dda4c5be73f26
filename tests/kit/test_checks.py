"""The output of checks, and the small modules they use."""

import socket
import tempfile
import unittest
from concurrent import futures
from pathlib import Path
from unittest import mock

import pytest

from kit import binary, checks, machine, packages
from kit.commands import output, verify_undamaged
from kit.waiting import until

pytestmark = pytest.mark.middle


def fails():
    raise AssertionError("it is wrong")


class Commands(unittest.TestCase):
    def test_an_assertion_without_words_is_told_by_its_line(self):
        def says_nothing():
            raise AssertionError

        for function, told in ((says_nothing, r"^says_nothing, line \d+: raise"), (fails, "^it")):
            with pytest.raises(AssertionError) as failure:
                function()
            self.assertRegex(checks.reason(failure.value), told)

    def test_a_target_directory_is_seen_from_the_repository(self):
        with mock.patch.dict("os.environ", {"CARGO_TARGET_DIR": "elsewhere"}):
            self.assertEqual(binary.target_dir(), binary.ROOT / "elsewhere")

    def test_the_exit_code_of_a_command_counts(self):
        self.assertEqual(output("echo", "a", "b"), "a b\n")
        self.assertEqual(output("bash", "-c", "echo why >&2; exit 3", code=3), "why\n")
        with self.assertRaisesRegex(AssertionError, "exit code 1, expected 0"):
            output("false")

    def test_silence_of_log_verify_is_no_good_news(self):
        with self.assertRaisesRegex(AssertionError, "log verify"):
            verify_undamaged("/bin/true", "/data")


class Machine(unittest.TestCase):
    def test_waiting_ends_with_what_was_found_or_with_what_was_not(self):
        left = [0, 0, 7]
        self.assertEqual(until(lambda: left.pop(0), "seven", interval_s=0), 7)
        with self.assertRaisesRegex(AssertionError, "not within 0 s: a miracle"):
            until(lambda: False, lambda: "a miracle", limit_s=0, interval_s=0)

    def test_both_ports_of_a_pair_are_free(self):
        port = machine.free_ports()
        for one in (port, port + 1):
            with socket.create_server(("127.0.0.1", one)):
                pass

    def test_a_directory_goes_unless_it_is_to_be_kept(self):
        with machine.directory("test") as gone:
            self.assertTrue(gone.is_dir())
        self.assertFalse(gone.exists())
        with self.assertRaises(KeyError), machine.directory("test") as gone:
            raise KeyError
        self.assertFalse(gone.exists())
        with tempfile.TemporaryDirectory() as where:
            with self.assertRaises(KeyError):
                with machine.directory("test", where, keep_failed=True) as kept:
                    raise KeyError
            self.assertTrue(kept.is_dir())
            with machine.directory("test", where, keep_failed=True) as gone:
                pass
            self.assertFalse(gone.exists())

    def test_what_is_stamped_is_built_once_for_each_digest(self):
        built = []
        with machine.directory("test") as cache, mock.patch.object(packages, "CACHE", Path(cache)):
            for digest in ("a", "a", "b"):
                packages.stamped("thing", digest, lambda digest=digest: built.append(digest))
            with self.assertRaises(KeyError):
                packages.stamped("thing", "c", {}.popitem)
            packages.stamped("thing", "b", fails)
        self.assertEqual(built, ["a", "b"])

    def test_a_second_run_waits_for_a_build_in_progress(self):
        with (
            machine.directory("test") as cache,
            mock.patch.object(packages, "CACHE", cache),
            futures.ThreadPoolExecutor(1) as pool,
        ):
            second = []

            def build():
                second.append(pool.submit(packages.stamped, "thing", "a", fails))
                self.assertFalse(futures.wait(second, 0.2).done)

            packages.stamped("thing", "a", build)
            second[0].result()

"""The output of checks, and the small modules they use."""

import contextlib
import io
import socket
import tempfile
import unittest
from concurrent import futures
from pathlib import Path
from unittest import mock

from kit import binary, checks, machine, packages
from kit.checks import Tally
from kit.commands import output, verify_undamaged
from kit.waiting import until


def fails():
    raise AssertionError("it is wrong")


class Tallies(unittest.TestCase):
    def finish(self, tally):
        """(exit code, what was printed)"""
        out = io.StringIO()
        with contextlib.redirect_stdout(out), self.assertRaises(SystemExit) as ended:
            tally.finish()
        return ended.exception.code, out.getvalue()

    def test_one_failure_fails_the_command(self):
        tally = Tally("tried")
        failure, _ = tally.attempt(fails)
        self.assertEqual(str(failure), "it is wrong")
        self.assertIsNone(tally.attempt(int, "5")[0])
        self.assertEqual(self.finish(tally), (1, "tried: 1 passed, 1 failed\n"))

    def test_nothing_tried_is_no_success(self):
        self.assertEqual(self.finish(Tally("tried"))[0], 1)
        tally = Tally("tried")
        tally.attempt(int, "5")
        self.assertEqual(self.finish(tally)[0], 0)

    def test_a_check_that_needs_root_is_reported_as_skipped(self):
        def mounts(_args):
            checks.require_root("to mount")

        out = io.StringIO()
        with (
            mock.patch.object(checks, "CHECKS", [mounts, lambda _args: None]),
            mock.patch("os.geteuid", return_value=1000),
            mock.patch("sys.argv", ["tried", "--binary", "/bin/true"]),
            contextlib.redirect_stdout(out),
            self.assertRaises(SystemExit) as ended,
        ):
            checks.run("tried", "")
        self.assertEqual(ended.exception.code, 0)
        self.assertIn("skipped: it needs root to mount", out.getvalue())
        self.assertIn("tried: 1 passed, 0 failed, 1 skipped", out.getvalue())

    def test_an_assertion_without_words_is_told_by_its_line(self):
        def wants_two_and_two():
            assert [2] == [2, 2]

        failure, _ = Tally("tried").attempt(wants_two_and_two)
        self.assertRegex(checks.reason(failure), r"^wants_two_and_two, line \d+: assert \[2\] ==")
        failure, _ = Tally("tried").attempt(fails)
        self.assertEqual(checks.reason(failure), "it is wrong")

    def test_a_mistake_in_a_check_is_not_counted_as_a_failure(self):
        with self.assertRaises(ValueError):
            Tally("tried").attempt(int, "no number")


class Commands(unittest.TestCase):
    """A command of registered checks."""

    def run_with(self, *arguments):
        told = []

        def good_one(args):
            told.append(args.seed)

        def bad_one(_args):
            fails()

        words = ["command", "--binary", "/bin/true", *arguments]
        out = io.StringIO()
        with (
            mock.patch.object(checks, "CHECKS", [good_one, bad_one]),
            mock.patch("sys.argv", words),
            contextlib.redirect_stdout(out), contextlib.redirect_stderr(out),
            self.assertRaises(SystemExit) as ended,
        ):
            checks.run("command", "What it does.")
        return ended.exception.code, out.getvalue(), told

    def test_all_run_and_a_failure_is_told_with_the_seed(self):
        code, said, told = self.run_with("--seed", "4")
        self.assertEqual((code, told), (1, [4]))
        self.assertIn("good one ...\n    ok", said)
        self.assertIn("FAIL (seed 4): it is wrong", said)

    def test_only_some_run_and_none_is_refused(self):
        self.assertEqual(self.run_with("--only", "good")[0], 0)
        code, said, _ = self.run_with("--only", "nothing")
        self.assertEqual(code, 2)
        self.assertIn("good_one", said)

    def test_a_binary_that_is_missing_is_told_with_the_remedy(self):
        code, said, _ = self.run_with("--binary", "/no/such")
        self.assertEqual(code, 2)
        self.assertIn("there is no /no/such; `cargo build", said)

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


if __name__ == "__main__":
    unittest.main()

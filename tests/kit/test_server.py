"""How servers are started and ended, shown with shells that stand for them."""

import signal
import tempfile
import unittest
from pathlib import Path

import pytest

from kit import operations
from kit.highwater import Highwater, refused_start
from kit.server import Server

pytestmark = pytest.mark.middle


def shell(script, **options):
    return Server(["bash", "-c", script], **options)


UNTIL_TERMINATED = "trap 'exit {code}' TERM; echo ready; while :; do sleep 0.01; done"


class Starting(unittest.TestCase):
    def test_ready_is_the_line_that_says_so(self):
        with shell("echo already; echo all is ready; exec sleep 60") as server:
            self.assertEqual(server.ready_line, "all is ready\n")
            server.kill()

    def test_a_start_that_fails_says_why_in_its_last_line(self):
        with self.assertRaises(RuntimeError) as raised:
            shell("echo before; echo the reason >&2; exit 3")
        said = str(raised.exception)
        self.assertIn("exit code 3", said)
        self.assertEqual(said.splitlines()[-2:], ["before", "the reason"])

    def test_one_that_is_never_ready_is_ended(self):
        class Hasty(Server):
            START_S = 0.1

        with tempfile.TemporaryDirectory() as directory:
            file = Path(directory, "pid")
            with self.assertRaisesRegex(RuntimeError, "took more than 0.1 s"):
                Hasty(["bash", "-c", f"echo $$ > {file}; exec sleep 60"])
            self.assertFalse(Path("/proc", file.read_text().strip()).exists())

    def test_ready_may_be_what_a_client_finds(self):
        tries = []

        def answer():
            tries.append(1)
            if len(tries) < 3:
                raise ConnectionRefusedError("not yet")

        def ready(server):
            server.attempt(answer, "answer", interval_s=0)

        with shell("exec sleep 60", ready=ready) as server:
            self.assertEqual(len(tries), 3)
            server.kill()

    def test_lines_that_came_before_are_not_waited_for_again(self):
        script = "trap 'echo again' USR1; echo ready; echo again; while :; do sleep 0.01; done"
        with shell(script) as server:
            first = server.line(lambda line: "again" in line, 10, "say it")
            before = server.output.count
            self.assertIsNone(server.output.wait_for(lambda line: line == first, 0.05, before))
            server.process.send_signal(signal.SIGUSR1)
            self.assertEqual(server.line(lambda line: line == first, 10, "say it", before), first)
            server.kill()


class Ending(unittest.TestCase):
    def test_the_exit_code_tells_whether_it_ended_in_good_order(self):
        with shell(UNTIL_TERMINATED.format(code=0)):
            pass
        with self.assertRaisesRegex(RuntimeError, "exit code 7"):
            with shell(UNTIL_TERMINATED.format(code=7)):
                pass

    def test_one_that_died_by_itself_is_a_failure(self):
        with self.assertRaisesRegex(RuntimeError, "exit code 5"):
            with shell("echo ready; exit 5") as server:
                server.process.wait()

    def test_nothing_hides_the_first_error_and_no_process_is_left(self):
        with self.assertRaises(KeyError):
            with shell(UNTIL_TERMINATED.format(code=7)) as server:
                raise KeyError
        self.assertFalse(server.is_running())

    def test_one_that_does_not_heed_the_signal_is_killed(self):
        class Patient(Server):
            STOP_S = 0.1

        with self.assertRaisesRegex(RuntimeError, "still ran 0.1 s after SIGTERM"):
            with Patient(["bash", "-c", "trap '' TERM; echo ready; while :; do sleep 1; done"]):
                pass


class Brokers(unittest.TestCase):
    def binary(self, script):
        """A program in place of highwater."""
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        path = Path(directory.name, "highwater")
        path.write_text(f"#!/bin/bash\n{script}\n")
        path.chmod(0o755)
        return path

    def test_addresses_come_from_the_ready_line_and_the_port_is_kept(self):
        binary = self.binary(
            'port=${5##*:}; [ $port = 0 ] && port=4711\n'
            'echo "highwater: ready on 127.0.0.1:$port with 2 core(s), data in $3, '
            'metrics on http://127.0.0.1:81/metrics"; exec sleep 60'
        )
        broker = Highwater(binary, "/data", port=0)
        self.assertEqual((broker.port, broker.operations), (4711, "http://127.0.0.1:81"))
        self.assertIn("data in /data", broker.ready_line)
        broker.kill()
        broker.start_again()
        self.assertEqual(broker.address, "127.0.0.1:4711")
        broker.kill()

    def test_a_refusal_needs_its_words_and_its_exit_code(self):
        binary = self.binary('echo "a warning" >&2; echo "no such key" >&2; exit 1')
        self.assertEqual(refused_start(binary, "/data", "no such"), "no such key")
        with self.assertRaisesRegex(AssertionError, "'warning' is not in"):
            refused_start(binary, "/data", "warning")
        with self.assertRaisesRegex(AssertionError, "exit code 0"):
            refused_start(self.binary("exit 0"), "/data")


class Metrics(unittest.TestCase):
    TEXT = '# HELP a_total What\n# TYPE a_total counter\na_total{core="0"} 2\na_total{core="1"} 3\n'

    def test_samples_are_added_up_over_labels(self):
        values, families = operations.samples(self.TEXT)
        self.assertEqual(families, {"a_total": "counter"})
        self.assertEqual(operations.total(values, "a_total"), 5)
        self.assertEqual(operations.total(values, "a"), 0)

    def test_what_is_no_sample_or_comes_twice_is_an_error(self):
        for line in ("nonsense\n", 'a_total{core="0"} 2\n', "# TYPE a_total counter\n"):
            with self.assertRaises(AssertionError):
                operations.samples(self.TEXT + line)

"""The sequencer example: a standby takes over without a gap or a duplicate."""

import contextlib
import random
import signal
import subprocess
import time

import pytest

from clients import built, either_broker
from kit import commands, machine
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.QUICK_BUILD)]


class Sequencer:
    def __init__(self, address, directory, name):
        self.name, self.output = name, directory / name
        with self.output.open("w") as out:
            words = [built.program("sequencer"), address, "events", name]
            self.process = subprocess.Popen(words, stdout=out, stderr=subprocess.DEVNULL)

    def acknowledged(self):
        """A kill may cut the last line."""
        return self.output.read_text().split("\n")[:-1]

    def kill(self):
        self.process.kill()
        self.process.wait()


def next_to_write(running):
    """Waits for an event that is acknowledged after the call, and returns its sequencer."""
    before = {it: len(it.acknowledged()) for it in running}

    def writer():
        assert all(it.process.poll() is None for it in running), "a sequencer has exited"
        return next((it for it in running if len(it.acknowledged()) > before[it]), None)

    return until(writer, "a sequencer writes", 60, 0.01)


def test_a_standby_takes_over(args, size):
    kills, choices = size("TEST_KILLS", 10, 100), random.Random(args.seed)
    with (
        either_broker.highwater(args.binary) as address,
        machine.directory("sequencer") as directory,
        contextlib.ExitStack() as stack,
    ):
        commands.output(args.binary, "topic", "create", "events", "-p1", address=address)
        everyone, running = [], []
        for kill in range(kills + 1):
            while len(running) < 3:
                everyone.append(Sequencer(address, directory, f"writer-{len(everyone)}"))
                stack.callback(everyone[-1].kill)
                running.append(everyone[-1])
            active = next_to_write(running)

            # One that was frozen goes on writing where it was, and has to be rejected.
            if kill % 5 == 0:
                active.process.send_signal(signal.SIGSTOP)
                next_to_write([it for it in running if it is not active])
                active.process.send_signal(signal.SIGCONT)
                active = next_to_write(running)

            time.sleep(choices.uniform(0, 0.02))
            active.kill()
            running.remove(active)
        stack.close()
        events = commands.output(args.binary, "consume", "events", "-o:end", address=address)
        acknowledged = [event for it in everyone for event in it.acknowledged()]

    events = events.splitlines()
    assert [int(event.split()[0]) for event in events] == list(range(len(events)))
    assert len(acknowledged) == len(set(acknowledged))
    assert not set(acknowledged) - set(events)
    assert len({event.split()[1] for event in events}) > kills
    print(f"{len(events)} events, {len(acknowledged)} acknowledged, {kills} takeovers")

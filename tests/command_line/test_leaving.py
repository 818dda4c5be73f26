"""A member that ends tells its group so."""

import signal
import subprocess

import pytest

from clients import either_broker
from kit import commands
from kit.waiting import until

pytestmark = pytest.mark.middle


@pytest.mark.parametrize("broker", either_broker.BOTH)
def test_a_member_leaves_during_a_rebalance(args, broker):
    with either_broker.named(broker, args.binary) as address:
        commands.output(args.binary, "topic", "create", "t", address=address)
        words = [args.binary, "consume", "t", "--group=g", "-Xgroup.protocol=classic"]
        words += ["-b", address]

        def await_group(state, members):
            def row():
                return commands.output(args.binary, "group", "list", address=address).split()[5:8]

            wanted = ["g", state, str(members)]
            until(lambda: row() == wanted, lambda: f"{wanted}, not {row()}", 20)

        with subprocess.Popen(words) as first:
            try:
                await_group("Stable", 1)
                # The rebalance now waits for this member until its session ends, after 45 s.
                first.send_signal(signal.SIGSTOP)
                with subprocess.Popen(words) as second:
                    try:
                        await_group("PreparingRebalance", 2)
                    finally:
                        second.terminate()
                await_group("PreparingRebalance", 1)
            finally:
                first.kill()

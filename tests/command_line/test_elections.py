"""Commands that need offsets wait for a partition's leader."""

import signal
import subprocess

import pytest

from command_line.shell import ended, on_a_cluster
from kit import kafka
from kit.procedures import place_topic
from kit.waiting import until

LINES = {
    "topic offsets t --json": '"offset":3',
    "consume t -o :end": "1\n2\n3\n",
    "consume t -o :end --isolation-level read_committed": "1\n2\n3\n",
}


@pytest.mark.gate
def test_a_command_waits_for_a_leader_but_not_for_ever(args):
    with on_a_cluster(args) as (shell, cluster), cluster[1].connect() as connection:
        place_topic(cluster, "t", [3])
        shell.run("seq 3 | highwater produce t")
        shell.environment["HIGHWATER_BOOTSTRAP_SERVER"] = cluster[1].address

        cluster[3].process.send_signal(signal.SIGSTOP)
        try:
            until(lambda: kafka.leaders(connection, "t") == {0: -1}, "the partition has no leader")
            assert "t-0 has no leader" in shell.run("highwater topic offsets t", code=1)[1]

            started = {line: shell.start(f"highwater {line}") for line in LINES}
            for process in started.values():
                with pytest.raises(subprocess.TimeoutExpired):
                    process.wait(0.4)
        finally:
            cluster[3].process.send_signal(signal.SIGCONT)

        for line, process in started.items():
            assert LINES[line] in ended(process)[0].replace(" ", ""), line

"""A member or a worker takes from its group only the records that it has printed."""

import os
import signal
import socket
from argparse import Namespace

import pytest

from command_line.shell import Shell, ended, on_a_cluster, on_a_node

pytestmark = pytest.mark.middle

SMALL = ("offsets_topic_partitions=1",)
MEMBER = "highwater consume jobs --from-beginning --group g"
WORKER = "highwater consume jobs --from-beginning --share-group workers"


def write_jobs(shell: Shell, count: int) -> list[str]:
    shell.run(f"highwater topic create jobs -p 1 && seq {count} | highwater produce jobs")
    return [str(number) for number in range(1, count + 1)]


@pytest.mark.parametrize("reader", [MEMBER, WORKER], ids=["member", "worker"])
def test_a_filter_takes_hidden_records_only_on_request(args: Namespace, reader: str) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        jobs = write_jobs(shell, 9)
        for flag in ("--key-filter", "--value-filter"):
            assert "--discard-filtered" in shell.run(f"{reader} -e {flag} 7", 2)[1]
        assert shell.output(f"{reader} -n 2").split() == jobs[:2]
        assert shell.output(f"{reader} -n 1 --value-filter 7 --discard-filtered").split() == ["7"]
        assert shell.output(f"{reader} -e").split() == jobs[7:]


def test_a_member_that_commits_nothing_may_filter(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        jobs = write_jobs(shell, 9)
        assert shell.output(f"{MEMBER} -e --value-filter 7 -X enable.auto.commit=false") == "7\n"
        assert shell.output(f"{MEMBER} -e").split() == jobs


def test_a_member_commits_nothing_new_once_its_pipe_is_closed(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        jobs = write_jobs(shell, 100)
        assert shell.output(f"{MEMBER} -n 2").split() == jobs[:2]
        assert shell.output(f"{MEMBER} -X auto.commit.interval.ms=60000 | head -1") == "3\n"
        assert shell.output(f"{MEMBER} -e").split() == jobs[2:]


def test_a_worker_accepts_only_the_jobs_that_its_pipe_has_taken(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        jobs = write_jobs(shell, 100)
        # More runs than a job has attempts.
        taken = [shell.output(f"{WORKER} | head -4") for _ in range(7)]
        taken.append(shell.output(f"{WORKER} -e"))
        assert sorted("".join(taken).split(), key=int) == jobs


def test_a_slow_reader_keeps_the_locks_of_its_jobs(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        jobs = write_jobs(shell, 3)
        settings = "share.record.lock.duration.ms=2000 share.delivery.count.limit=2"
        shell.run(f"highwater group config workers {settings}")
        out, said = shell.run(f"{WORKER} -e | (read job; echo $job; sleep 5; cat)")
        assert (out.split(), said) == (jobs, "")


def test_a_member_reports_the_records_that_were_deleted_before_it_came(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        jobs = write_jobs(shell, 9)
        shell.run(f"{MEMBER} -n 2 && highwater topic delete-records jobs --before 5 --yes")
        for flags in ("--group g", "-o 2 -X auto.offset.reset=earliest"):
            out, said = shell.run(f"highwater consume jobs -e {flags}")
            assert out.split() == jobs[5:], (flags, out)
            assert "jobs-0 goes on at offset 5 instead of 2" in said, (flags, said)


def test_a_worker_with_a_limit_locks_no_job_of_another_leader_in_vain(args: Namespace) -> None:
    with on_a_cluster(args) as (shell, _):
        shell.run("highwater topic create jobs -p 3")
        shell.run("for p in 0 1 2; do seq ${p}1 ${p}2 | highwater produce jobs -p $p; done")
        taken = [int(shell.output(f"{WORKER} -n 1")) for _ in range(6)]
        assert sorted(taken) == [1, 2, 11, 12, 21, 22]
        rows = shell.output("highwater group describe workers").splitlines()[:4]
        column = rows[0].split().index("REDELIVERIES")
        assert [row.split()[column] for row in rows[1:]] == ["0"] * 3, rows


def test_a_member_stays_in_its_group_behind_a_slow_reader(args: Namespace) -> None:
    with on_a_node(args, (*SMALL, "group_session_timeout_min_ms=1000")) as (shell, _):
        shell.run("highwater topic create jobs -p 1 && seq -f %01000g 200 | highwater produce jobs")
        timers = "-X session.timeout.ms=4000 -X heartbeat.interval.ms=500"
        out = shell.output(f"{MEMBER} -e {timers} | (read job; echo $job; sleep 7; cat)")
        assert [int(it) for it in out.split()] == list(range(1, 201))


def test_a_slow_reader_keeps_the_lock_of_a_job_that_exceeds_its_pipe(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create jobs -p 1 && seq -f %0200000g 2 | highwater produce jobs")
        shell.run("highwater group config workers share.record.lock.duration.ms=2000")
        out, said = shell.run(f"{WORKER} -e | (head -c1; sleep 5; cat)")
        assert ([it.lstrip("0") for it in out.split()], said) == (["1", "2"], "")


def test_a_worker_accepts_only_the_jobs_that_its_socket_has_taken(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        jobs = write_jobs(shell, 50)
        ours, theirs = socket.socketpair()
        with ours, theirs:
            worker = shell.start(WORKER, stdout=theirs)
            assert ours.recv(2) == b"1\n"
            assert ours.recv(2, socket.MSG_PEEK) == b"2\n"
        ended(worker)
        assert sorted(shell.output(f"{WORKER} -e").split(), key=int) == jobs[1:]


def test_short_runs_take_jobs_from_every_partition(args: Namespace) -> None:
    with on_a_cluster(args) as (shell, _):
        # The two have different leaders.
        shell.run("highwater topic create jobs -p 2")
        shell.run("for p in 0 1; do seq 50 | highwater produce jobs -p $p; done")
        taken = shell.output(f"for _ in $(seq 50); do {WORKER} -n 1 -f %p; done")
        # A slow fetch gives any worker a job of the other partition now and then. Chance alone
        # would fail one test in 30 million.
        assert min(taken.count("0"), taken.count("1")) > 6, taken


def test_a_short_first_run_starts_the_group_in_all_partitions(args: Namespace) -> None:
    with on_a_cluster(args) as (shell, _):
        shell.run("highwater topic create jobs -p 6")
        feed = "while sleep 0.01; do seq -f %g:busy 30; done | highwater produce jobs -K :"
        feeder = shell.start(feed)
        # The worker's first fetch has to find a job, or it goes on to the other partitions.
        shell.run("highwater consume jobs -n 1")
        groups = [f"workers{it}" for it in range(8)]
        for group in groups:
            shell.run(f"highwater consume jobs --share-group {group} -n 1")
        os.killpg(feeder.pid, signal.SIGKILL)
        feeder.communicate()

        shell.run("for p in 0 1 2 3 4 5; do highwater produce jobs -p $p -m job$p; done")
        for group in groups:
            got = set(shell.output(f"highwater consume jobs --share-group {group} -e").split())
            assert got - {"busy"} == {f"job{it}" for it in range(6)}


def test_a_worker_rejects_a_setting_that_promises_to_take_nothing(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        jobs = write_jobs(shell, 3)
        assert "accepts each job" in shell.run(f"{WORKER} -X enable.auto.commit=false", 2)[1]
        assert shell.output(f"{WORKER} -e").split() == jobs

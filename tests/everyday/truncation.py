"""An unclean election truncates the logs. It stops nodes, so all runs go through it together.

The follower is killed, and the leader takes more records, which the clients read. Then the leader
loses power, and the follower returns and is elected. New records get the offsets of the lost ones.
"""

import contextlib
import signal
from collections.abc import Callable, Iterator

from everyday import cluster
from everyday.history import NewLog
from everyday.run import Run
from kit.waiting import until

LEADER, FOLLOWER = 2, 3
LOST = 10


def _variant(run: Run) -> int:
    return run.script.events[run.step - 1].variant


@contextlib.contextmanager
def _frozen(site: cluster.Site, node: int) -> Iterator[None]:
    process = site.cluster[node].process
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def _prepare(run: Run) -> None:
    run.site.await_in_sync(run.topic, [LEADER, FOLLOWER])
    run.site.elect(run.topic, cluster.PREFERRED, LEADER)


def _write_lost_records(run: Run) -> None:
    run.site.await_in_sync(run.topic, [LEADER])
    run.note(f"node {FOLLOWER} is killed")
    run.append_everywhere(LOST)
    run.recover()
    run.await_commits(lambda _, offset: offset > LOST)

    # These clients miss the election, and members resume from offsets of the lost records.
    if _variant(run) in (0, 3):
        run.site.relay.hold(run.clients)


def _elect_and_write(run: Run) -> None:
    run.site.elect(run.topic, cluster.UNCLEAN, FOLLOWER)
    run.note(f"node {LEADER} is frozen, and node {FOLLOWER} leads")
    for partition in run.partitions:
        former_end = run.ends[partition]
        run.add(NewLog(partition, is_owed_from_start=True))
        # The new log ends before the readers' position, or beyond it.
        offsets = run.append(partition, 2 if _variant(run) == 2 else former_end)
        assert min(offsets.values()) <= former_end - LOST, f"{run.topic} has lost no records"
    run.site.relay.restore(run.clients)


def _recover(run: Run) -> None:
    # Until the former leader learns of the election, it acknowledges records that are lost too.
    def knows() -> bool:
        leaders = {it.leader for it in run.site.placements(run.topic, LEADER).values()}
        return leaders == {FOLLOWER}

    until(knows, f"node {LEADER} knows the new leader of {run.topic}", cluster.LIMIT_S, 0.2)
    run.site.await_in_sync(run.topic, [LEADER, FOLLOWER])
    run.recover()


def truncate(site: cluster.Site, in_each_run: Callable[[Callable[[Run], None]], None]) -> None:
    in_each_run(_prepare)
    # A frozen follower would find the records in its socket afterwards.
    site.cluster[FOLLOWER].kill()
    in_each_run(_write_lost_records)
    with _frozen(site, LEADER):
        site.cluster.start_again([FOLLOWER])
        in_each_run(_elect_and_write)
    in_each_run(_recover)

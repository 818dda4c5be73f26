"""`consume --raw | produce --raw` with transactions, emptied partitions and clamped offsets."""

from argparse import Namespace

import pytest

from command_line.shell import Shell, ended, on_a_node
from kit.transactions import Producer
from kit.waiting import until

pytestmark = pytest.mark.middle

SMALL = ("offsets_topic_partitions=1", "transaction_state_log_num_partitions=1")
KEEP = "--keep-offsets"


def copy(source: str, target: str) -> str:
    return f"highwater consume old --raw {source} | highwater produce --raw {target}"


def values(shell: Shell, topic: str) -> list[str]:
    return shell.output(f"highwater consume {topic} -o :end").split()


def ends(shell: Shell, topic: str) -> list[int]:
    return [row["offset"] for row in shell.json(f"highwater topic offsets {topic}")]


def commit_first(shell: Shell, address: str) -> Producer:
    shell.run("highwater topic create old new other -p 1")
    producer = Producer(address, "writer", "old", is_v2=True)
    assert (producer.init(), producer.send("first"), producer.end(True)) == (0, 0, 0)
    return producer


def test_aborted_records_are_left_out_at_any_isolation_level(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        producer = commit_first(shell, broker.address)
        for value, commits in (("aborted", False), ("last", True), ("aborted", False)):
            assert (producer.send(value), producer.end(commits)) == (0, 0)
        sources = (
            "-o :end", "-o :end --isolation-level read_uncommitted",
            "-o :end -X isolation.level=read_uncommitted", "--from-beginning --group g -n 2",
        )
        for count, source in enumerate(sources, 1):
            shell.run(copy(source, "new"))
            assert values(shell, "new") == ["first", "last"] * count, source


def test_an_open_transaction_is_reported_and_awaited(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        producer = commit_first(shell, broker.address)
        assert producer.send("open") == 0
        _, warnings = shell.run(copy("--from-beginning --exit-at-end", f"new {KEEP}"))
        assert "old-0 has an open transaction at offset 2" in warnings, warnings
        assert "new-0 ends at offset 1, but the original was read up to 2" in warnings, warnings
        assert values(shell, "new") == ["first"]
        waiting = shell.start(copy("-o 0:end --timeout 50s", "other"))
        until(lambda: ends(shell, "other") == [1], "the copy has reached the transaction")
        assert producer.end(True) == 0
        ended(waiting)
        assert values(shell, "other") == ["first", "open"]


def test_an_emptied_partition_keeps_its_end(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create old new second alone renumbered -p 3")
        shell.run("for p in 0 1; do seq 3 | highwater produce old -p $p; done")
        shell.run("highwater topic delete-records old -p 1 --all --yes")
        for source, target in (("-o :end", "new"), ("--from-beginning -e", "second")):
            assert shell.run(copy(source, f"{target} {KEEP}")) == ("", "")
            assert ends(shell, target) == [3, 3, 0], source
        shell.run(copy("-p 1 -o :end", f"alone {KEEP}"), code=3)
        assert ends(shell, "alone") == [0, 3, 0]
        shell.run(copy("-o :end", "renumbered"))
        assert ends(shell, "renumbered") == [3, 0, 0]
        shell.run("highwater produce old -p 1 -m late")
        shell.run(copy("-p 1 -o 3:end", f"new {KEEP}"))
        assert shell.output("highwater consume new -p 1 -o :end -f %o:%s") == "3:late"


def test_offsets_out_of_range_are_reported(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create old new -p 3")
        shell.run("for p in 0 1 2; do seq 5 | highwater produce old -p $p; done")
        shell.run("highwater topic delete-records old --before 2 --yes")
        _, error = shell.run(copy("-o 1:end -X auto.offset.reset=earliest", "new"), code=1)
        assert "the offset lies outside" in error, error
        shell.run(r"printf 'old,0,1\nold,1,5\nold,2,6\n' > offsets.csv")
        for flags in ("", "--execute --json"):
            reset = f"highwater group reset-offsets g --from-file offsets.csv {flags}"
            assert shell.run(reset)[1].replace("highwater: warning: ", "").splitlines() == [
                "old-0: offset 1 is out of range; using the log start offset 2",
                "old-2: offset 6 is out of range; using the log end offset 5",
            ]

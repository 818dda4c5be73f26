"""Tails and lags beside offsets that have no record, and reports while a node is down."""

import json
import signal
from argparse import Namespace

import pytest

from command_line.shell import Shell, ended, on_a_cluster, on_a_node
from kit import kafka, messages, operations
from kit.transactions import Producer, stable
from kit.waiting import until

pytestmark = pytest.mark.middle

SMALL = ("offsets_topic_partitions=1", "transaction_state_log_num_partitions=1")
GROUPS = [f"g{number}" for number in range(8)]
PREFERRED_LEADER_NOT_AVAILABLE = 80


def write_transactions(shell: Shell, address: str, *values: str) -> Producer:
    """One for each value, in topic t. Those of values that begin with x are aborted."""
    shell.run("highwater topic create t -p 1")
    producer = Producer(address, "writer", "t", is_v2=True)
    assert producer.init() == 0
    for value in values:
        assert (producer.send(value), producer.end(not value.startswith("x"))) == (0, 0)
    until(lambda: stable(address, "t").end == 2 * len(values), "the last marker is written")
    return producer


def test_a_tail_counts_neither_markers_nor_aborted_records(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        producer = write_transactions(shell, broker.address, "a", "b", "x1", "c", "x2", "x3")
        assert producer.send("open") == 0
        for level, visible in (("committed", "a b c"), ("uncommitted", "a b x1 c x2 x3 open")):
            line = f"highwater consume t --isolation-level read_{level} --tail"
            tails = {count: shell.start(f"{line} {count}") for count in (1, 2, 3, 5, 100)}
            for count, tail in tails.items():
                assert ended(tail)[0].split() == visible.split()[-count:], tail.args
        assert shell.output("highwater consume t --tail 2 --follow -n 2").split() == ["b", "c"]
        line = "highwater consume t -o -2:end --isolation-level read_uncommitted"
        assert shell.output(line).split() == ["open"]


def test_an_unfinished_job_is_a_failure(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        producer = write_transactions(shell, broker.address, "a")
        consume = "highwater consume t --timeout 2s --isolation-level read_committed"
        assert shell.output(f"{consume} -o :end").split() == ["a"]
        assert shell.output(f"{consume} -o 0:100").split() == ["a"]

        assert producer.send("open") == 0
        shell.run("highwater produce t -m behind")
        assert "incomplete" in shell.run(f"{consume} -o :end", code=1)[1]
        replay = "highwater bench replay --source-topic t --quiet"
        assert "open transaction" in shell.run(f"{replay} -o :end", code=1)[1]

        rewind = "highwater group reset-offsets mistyped --all-topics --to-earliest --execute"
        assert "has no offsets" in shell.run(rewind, code=1)[1]


def test_a_mistyped_name_or_a_lost_output_is_reported(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create t; highwater topic create other")
        shell.run("highwater group reset-offsets g --topic t --to-earliest --execute")
        for line, code, said in (
            ("topic list t nope", 3, "matches nope;"),
            ("group list g 'no*'", 3, "matches no*;"),
            ("group list g nope --state empty", 3, "matches nope;"),
            ("group list --state nope", 2, "Stable"),
            ("cluster log-dirs t nope", 3, "matches nope;"),
            ("topic describe t 'no*'", 0, "matches no*;"),
            ("group delete-offsets g --topic other", 0, "has no offset"),
            ("quota unset --user nope producer_byte_rate", 0, "was not set"),
            ("debug bundle --log nope", 2, "--log nope"),
            ("--help >/dev/full", 1, "cannot write"),
            ("--version >/dev/full", 1, "cannot write"),
            ("dev --port 0 --print-address --memory >/dev/full", 1, "cannot write"),
        ):
            assert said in shell.run(f"highwater {line}", code)[1], line


def test_an_election_fails_while_the_preferred_replica_is_away(args: Namespace) -> None:
    with on_a_cluster(args) as (shell, cluster):
        shell.run("highwater topic create t -p 1 -r 3; highwater partition move t 0 --to 3,1,2")
        shell.run("highwater partition elect-leaders")

        def check_rejected(*topics: str) -> None:
            with cluster[1].connect() as link:
                for named in (None, [{"topic": it, "partitions": [0]} for it in topics]):
                    response = messages.call(link, "ElectLeaders", 2, topic_partitions=named)
                    assert set(messages.values(response, "topic")) >= set(topics)
                    assert messages.errors(response) == {PREFERRED_LEADER_NOT_AVAILABLE}

        shell.run("highwater cluster maintain 3 --wait")
        with cluster[1].connect() as link:
            until(lambda: kafka.leaders(link, "t")[0] in (1, 2), "node 1 knows the new leader")
        check_rejected("t")
        shell.run("highwater cluster resume 3")

        shell.run("highwater topic create u -p 1 -r 1; highwater partition move u 0 --to 3")
        cluster[3].stop()
        shell.run("highwater produce t -m x")
        assert "waits for node 3" in shell.run("highwater partition elect-leaders", code=1)[1]
        check_rejected("t", "u")


def test_a_tail_does_not_count_compacted_records(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create c -p 3 -c cleanup.policy=compact")
        shell.run("(printf '%s\\n' a:1 b:2 c:3; seq -f d:%g 5000) | highwater produce c -K: -p 0")
        shell.run("seq -f e:%g 50 | highwater produce c -K: -p 1; highwater topic compact c")
        found = shell.output("highwater consume c --tail 3 -K:").split()
        assert sorted(found) == ["b:2", "c:3", "d:5000", "e:50"], found


def test_a_group_before_the_last_marker_has_no_lag_in_time(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        write_transactions(shell, broker.address, "a", "b")
        shell.run("highwater topic create plain -p 1")
        shell.run("highwater produce plain --transactional-id other -m first")
        shell.run("highwater produce plain -m second --transactional-id other --timestamp 7")
        for group, topic, offset in (("done", "t", 3), ("waits", "plain", 1)):
            reset = f"highwater group reset-offsets {group} --topic {topic} --to-offset {offset}"
            shell.run(f"{reset} --execute")
        of_node = operations.get_json(broker, "/v1/groups")["groups"]
        for done, waits in (
            shell.json("highwater group describe --all"),
            [it["committed"][0] for it in sorted(of_node, key=lambda it: it["group"])],
        ):
            assert (done["lag"], done["lag_ms"], done["next_timestamp"]) == (1, 0, None), done
            assert waits["next_timestamp"] == 7, waits
        assert [it["group"] for it in shell.json("highwater group list --lagging")] == ["waits"]


def test_groups_are_listed_while_a_node_is_down_or_hangs(args: Namespace) -> None:
    with on_a_cluster(args) as (shell, cluster):
        shell.run("highwater topic create t -p 1 -r 3; highwater produce t -m x")
        shell.run("highwater topic create single -p 1 -r 1")
        shell.run("highwater partition move single 0 --to 3")
        for group in GROUPS:
            shell.run(f"highwater group reset-offsets {group} --topic t --to-earliest --execute")
        shell.run("highwater group reset-offsets g0 --topic single --to-earliest --execute")
        shell.environment["HIGHWATER_BOOTSTRAP_SERVER"] = cluster[1].address
        for how in (signal.SIGSTOP, signal.SIGKILL):
            until(lambda: shell.output("highwater cluster status > status; echo $?") == "0\n",
                  "the cluster is healthy")
            cluster[3].process.send_signal(how)
            for command in ("list", "describe --all", "list 'g*'", "describe 'g*'"):
                out, warnings = shell.run(f"highwater group {command} --json")
                lags = {it["group"]: it["lag"] for it in json.loads(out)}
                assert lags == dict.fromkeys(GROUPS, 1), f"{command}: {lags}"
                assert "the lag in single-0 is left out" in warnings, warnings
            cluster[3].process.send_signal(signal.SIGCONT)
        cluster[3].kill()


def test_groups_without_a_coordinator_are_reported_as_missing(args: Namespace) -> None:
    with on_a_cluster(args) as (shell, cluster):
        shell.run("highwater topic create t -p 1 -r 3")
        for group in GROUPS:
            shell.run(f"highwater group reset-offsets {group} --topic t --to-earliest --execute")
        shell.run("highwater partition move __consumer_offsets 0 --to 3")
        shell.environment["HIGHWATER_BOOTSTRAP_SERVER"] = cluster[1].address
        cluster[3].kill()
        for command in ("list", "describe --all"):
            out, error = shell.run(f"highwater group {command} --json", code=1)
            assert "missing" in error, error
            assert set() < {it["group"] for it in json.loads(out)} <= set(GROUPS), out
        assert "missing" in shell.run("highwater group delete 'g*' --yes", code=1)[1]


def test_the_history_keeps_the_traffic_of_a_node_that_died(args: Namespace) -> None:
    with on_a_cluster(args) as (shell, cluster):
        shell.run("highwater topic create t -p 1 -r 1; highwater partition move t 0 --to 3")

        def rates(asked: int) -> list[int]:
            nodes = operations.get_json(cluster[asked], "/v1/cluster/history")["nodes"]
            return [sample[1][0] for sample in dict(nodes).get(3, [])]

        until(lambda: shell.run("highwater produce t -m x") and any(rates(3)), "node 3 has traffic")
        until(lambda: not any(rates(3)[-2:]), "two later samples follow")
        peak = max(rates(3))
        cluster[3].kill()
        for asked in (1, 2):
            assert max(rates(asked), default=0) == peak, rates(asked)

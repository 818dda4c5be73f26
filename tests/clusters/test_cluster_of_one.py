"""A node that ran alone becomes the only one of a cluster, and keeps what it has."""

import json

import pytest

from kit import commands, groups, machine
from kit.checks import running
from kit.waiting import until

pytestmark = pytest.mark.middle

TOPIC, GROUP, PARTITIONS = "orders", "readers", 3
LINES = [f"record {number}" for number in range(500)]


def command(broker, *words, stdin=None):
    return commands.output(broker.binary, *words, address=broker.address, stdin=stdin)


def produce(broker, lines):
    keyed = "".join(f"{key}:{line}\n" for key, line in enumerate(lines))
    command(broker, "produce", TOPIC, "--key-separator", ":", stdin=keyed)


def check_records(broker, lines):
    told = command(broker, "consume", TOPIC, "--from-beginning", "-e").splitlines()
    assert sorted(told) == sorted(lines), f"{len(told)} records, {len(lines)} were produced"


def described(broker):
    return json.loads(command(broker, "topic", "describe", TOPIC, "--json"))


def committed(broker):
    def known():
        with broker.connect() as connection:
            error, offsets = groups.offset_fetch(connection, GROUP, TOPIC, range(PARTITIONS))
        return offsets if error == 0 else None

    return until(known, "the group's coordinator is there")


def format_directory(args, data_dir, node, cluster_id, voters, code=0):
    return commands.output(
        args.binary, "cluster", "format", "--data-dir", data_dir, "--node-id", node,
        "--cluster-id", cluster_id, "--voters", voters, code=code,
    )


def test_a_node_alone_becomes_a_cluster_of_one_and_keeps_its_records_and_offsets(args, data_dir):
    with running(args, data_dir=data_dir, cores=2) as broker:
        command(broker, "topic", "create", TOPIC, "--partitions", str(PARTITIONS))
        produce(broker, LINES)
        command(broker, "consume", TOPIC, "-g", GROUP, "--from-beginning", "-e")
        offsets, before = committed(broker), described(broker)
        assert sum(offsets.values()) == len(LINES), offsets
        cluster_id = json.loads(command(broker, "cluster", "status", "--json"))["cluster_id"]
        broker.kill()

    voter = f"1@127.0.0.1:{machine.free_port()}"
    other = commands.output(args.binary, "cluster", "random-id").strip()
    for wrong in ((1, other, voter), (2, cluster_id, voter.replace("1@", "2@", 1)),
                  (1, cluster_id, f"{voter},2@127.0.0.2:1,3@127.0.0.3:1")):
        said = format_directory(args, data_dir, *wrong, code=1)
        assert cluster_id in said and "standalone node" in said, said
    assert "kept" in format_directory(args, data_dir, 1, cluster_id, voter)
    assert "belongs to a node" in format_directory(args, data_dir, 1, cluster_id, voter, code=1)

    lines = list(LINES)
    for cores in (2, 1, 3):
        with running(args, data_dir=data_dir, cores=cores) as broker:
            assert described(broker)["id"] == before["id"], "it is another topic"
            check_records(broker, lines)
            assert committed(broker) == offsets
            produce(broker, [f"with {cores} cores"])
            lines.append(f"with {cores} cores")
            command(broker, "topic", "create", f"new-{cores}")
            assert "All" in command(broker, "cluster", "status")
            broker.kill()
    commands.verify_undamaged(args.binary, data_dir)

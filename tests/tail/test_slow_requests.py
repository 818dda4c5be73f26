"""The slowest produce requests, as an operator finds them."""

import argparse
import json
import tarfile
from pathlib import Path

import pytest

from kit import commands, kafka
from kit.checks import running
from kit.operations import get_json
from kit.records import record_batch

PER_MINUTE, MINUTES = 4, 5


@pytest.mark.middle
def test_every_tool_shows_the_slowest_requests(args: argparse.Namespace, directory: Path) -> None:
    batch, bundle = record_batch([b"x" * 100]), directory / "bundle.tar.gz"
    with running(args, cores=1) as broker, broker.connect() as connection:
        kafka.create_topic(connection, "trades")
        for offset in range(30):
            assert kafka.produce(connection, "trades", batch) == (0, offset)

        requests = get_json(broker, "/v1/slow-requests")["requests"]
        assert PER_MINUTE <= len(requests) <= PER_MINUTE * MINUTES
        delays = [it["total_ns"] + it["unread_ns"] for it in requests]
        assert delays == sorted(delays, reverse=True)
        for it in requests:
            assert (it["topic"], it["bytes"], it["error"]) == ("trades", len(batch), None)
            assert 0 < it["stages"]["disk_ns"] <= sum(it["stages"].values()) == it["total_ns"]

        def highwater(*words: str) -> str:
            return str(commands.output(args.binary, *words, address=broker.address))

        node = get_json(broker, "/v1/node")["node"]["node_id"]
        rows = [{**it, "node": node} for it in requests]
        assert get_json(broker, "/v1/cluster/slow-requests")["rows"] == rows
        assert json.loads(highwater("top", "--json", "-d", "200ms"))["slow_requests"] == rows
        assert "trades-0" in highwater("top", "-d", "200ms").split("Slowest produce requests")[1]

        highwater("debug", "bundle", "--output", str(bundle))
        with tarfile.open(bundle) as archive:
            file = archive.extractfile(f"highwater-debug/node-{node}/v1/slow-requests")
            assert file and json.load(file)["requests"] == requests


@pytest.mark.middle
def test_large_requests_do_not_hide_a_small_one(args: argparse.Namespace) -> None:
    large, small = (record_batch([bytes(it)]) for it in (900_000, 100))
    with running(args, cores=1) as broker, broker.connect() as connection:
        kafka.create_topic(connection, "mixed")
        for offset, batch in enumerate([large] * 30 + [small]):
            assert kafka.produce(connection, "mixed", batch) == (0, offset)

        requests = get_json(broker, "/v1/slow-requests")["requests"]
        assert {it["bytes"] for it in requests} == {len(large), len(small)}

"""The last release skips some records of a share group, and leaves them behind in a deletion."""

import json

import pytest

from compatibility.releases import LAST
from kit.highwater import Highwater
from kit.messages import errors
from kit.procedures import command
from kit.queues import Worker
from security.setup import SETTINGS

pytestmark = [pytest.mark.full, pytest.mark.needs(LAST)]


def test_what_the_last_release_has_deleted_stays_deleted(args, path):
    def node(binary):
        return Highwater(binary, path / "data", sets=SETTINGS)

    with node(args.binary) as broker:
        command(broker, "topic", "create", "jobs", "-p", 1)
        for group in ("deleted", "emptied", "reused"):
            worker = Worker(broker.connect(), group=group)
            assert not worker.take(wait_ms=200)
            assert not errors(worker.heartbeat(member_epoch=-1))
        for _ in range(2):
            command(broker, "produce", "jobs", "-m", "job")

    consume = ("consume", "jobs", "--group=reused", "--from-beginning", "-n", 1, "--json")
    with node(LAST.binary) as broker:
        command(broker, "group", "delete", "deleted", "reused", "--yes")
        command(broker, "group", "delete-offsets", "emptied", "--topic=jobs", "--yes")
        assert json.loads(command(broker, *consume))["offset"] == 0

    with node(args.binary) as broker:
        assert json.loads(command(broker, *consume))["offset"] == 1
        assert "deleted" not in command(broker, "group", "list")
        for group in ("deleted", "emptied"):
            assert not Worker(broker.connect(), group=group).take(wait_ms=1000), group

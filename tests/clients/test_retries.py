"""`check_with_retries` repeats a check after a failed call, and never after a wrong result."""

import contextlib
import json
import os
from unittest import mock

import pytest

from clients import checks, compacted, either_broker, program
from clients.behaviours import CLIENTS, COMPACTED
from clients.program import NEEDS, RETRIES, Program

pytestmark = pytest.mark.middle

each_client = pytest.mark.parametrize("client", [
    pytest.param(client, marks=[
        pytest.mark.middle if client in ("confluent", "java") else pytest.mark.gate,
        pytest.mark.needs(*NEEDS.get(client, ())),
    ])
    for client in CLIENTS
])
# The broker rejects the creation of every topic whose name begins so.
INVALID_PREFIX = "in/valid"


@pytest.fixture
def running(args, client):
    with (
        either_broker.highwater(args.binary) as address,
        contextlib.closing(Program(client, address)) as running,
    ):
        yield running


@each_client
def test_a_wrong_result_fails_at_once(running):
    os.environ.update(compacted.create(running.bootstrap, "reordered"))
    first, second, *rest = os.environ["COMPACTED_OFFSETS"].split(",")
    os.environ["COMPACTED_OFFSETS"] = ",".join([second, first, *rest])
    recover = mock.Mock()

    with pytest.raises(AssertionError, match=r"from (offset )?\d"):
        running.check_with_retries(COMPACTED, recover)
    recover.assert_not_called()


@each_client
def test_a_failed_call_is_repeated(running):
    with contextlib.ExitStack() as fault:
        fault.enter_context(mock.patch.object(program, "PREFIX", INVALID_PREFIX))
        recover = mock.Mock(side_effect=fault.close)
        running.check_with_retries("acks-all", recover)
    recover.assert_called_once()


@pytest.mark.parametrize(("note", "retries"), [
    ("TimeoutException: Topic t not present in metadata", RETRIES),
    ("OffsetOutOfRangeException: Fetch position 13 is out of range", 0),
    ("LogTruncationException: Truncated partitions detected", 0),
])
def test_an_error_that_reports_lost_records_is_not_repeated(note, retries):
    line = json.dumps({"check": "create", "status": "error", "note": note})
    command = ["sh", "-c", 'echo "$0"', line]
    recover = mock.Mock()

    with (
        mock.patch.object(program, "command_of", return_value=command),
        pytest.raises(AssertionError, match=note),
    ):
        Program("confluent", "unused").check_with_retries("create", recover)
    assert recover.call_count == retries


def test_a_failed_close_does_not_hide_a_wrong_result(capsys):
    def doubled():
        try:
            checks.verify(checks.numbered(1) * 2, checks.numbered(1))
        finally:
            raise ConnectionError

    checks.run_all(["doubled"], {"doubled": doubled})
    assert json.loads(capsys.readouterr().out)["status"] == "fail"

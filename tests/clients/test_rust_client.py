"""Runs client/client/tests/broker, the suite of our Rust client on both of its runtimes."""

import json
import re

import pytest

from clients import either_broker
from kit import commands
from kit.binary import ROOT
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.QUICK_BUILD)]

LIMIT_S = 600


@pytest.fixture(scope="module")
def program():
    """The build is already done, so cargo only names its files."""
    words = [*needs.QUICK_BUILD.words.split(), "--message-format=json-render-diagnostics"]
    lines = commands.output("cargo", *words, cwd=ROOT, limit_s=None).splitlines()
    programs = (it for it in map(json.loads, lines) if it.get("executable"))
    return next(it["executable"] for it in programs if it["target"]["name"] == "broker")


@pytest.mark.parametrize("broker", either_broker.BOTH)
def test_rust_client(args, program, broker):
    with either_broker.named(broker, args.binary) as address:
        printed = commands.output(
            program, "--test-threads=4", cwd=ROOT, limit_s=LIMIT_S,
            environment={"HIGHWATER_TEST_BOOTSTRAP_SERVER": address},
        )
    assert re.search(r"test result: ok\. [1-9]\d* passed; 0 failed; 0 ignored", printed), printed

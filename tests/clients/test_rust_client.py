"""Runs client/client/tests/broker, the suite of our Rust client on both of its runtimes."""

import re

import pytest

from clients import built, either_broker
from kit import commands
from kit.binary import ROOT
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.QUICK_BUILD)]

LIMIT_S = 600


@pytest.mark.parametrize("broker", either_broker.BOTH)
def test_rust_client(args, broker):
    with either_broker.named(broker, args.binary) as address:
        printed = commands.output(
            built.program("broker"), "--test-threads=4", cwd=ROOT, limit_s=LIMIT_S,
            environment={"HIGHWATER_TEST_BOOTSTRAP_SERVER": address},
        )
    assert re.search(r"test result: ok\. [1-9]\d* passed; 0 failed; 0 ignored", printed), printed

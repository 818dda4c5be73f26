"""A mirror between two nodes of the last release goes on after an upgrade of either site."""

import pytest

from compatibility.releases import LAST
from kit.highwater import Highwater
from kit.mirrors import Mirror
from kit.procedures import command
from kit.waiting import until
from mirrors.sites import PROMOTE, SETS, commit, committed, write

pytestmark = [pytest.mark.gate, pytest.mark.needs(LAST)]


@pytest.mark.parametrize("order", [("source",), ("target",), ("source", "target")], ids="-".join)
def test_a_mirror_goes_on(args, directory, order):
    def check(offset):
        write(old, "orders", 100, "-zgzip", "--transactional-id=a")
        commit(old, "billing", "orders", offset)
        mirror.compare("orders")
        until(lambda: committed(new, "billing", "orders") == offset, "the group follows")

    with (Highwater(LAST.binary, directory / "old", sets=SETS) as old,
          Highwater(LAST.binary, directory / "new", sets=SETS) as new):
        command(old, "topic", "create", "orders")
        mirror = Mirror(new, old).create()
        check(10)
        for step, site in enumerate(order):
            node = old if site == "source" else new
            node.stop()
            node.binary = args.binary
            node.start_again()
            check(20 + step)

        mirror.run(*PROMOTE, "--timeout=60s")
        write(new, "orders", 1)
        mirror.run("verify")

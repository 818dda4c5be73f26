"""The C library as it is installed."""

import json
from pathlib import Path

import pytest

from clients import built, either_broker
from kit import commands, machine
from kit.binary import ROOT
from kit.secure import SecureNode, Site
from packager import c_library
from source.programs import run
from suite import needs

HERE = Path(__file__).with_name("c")
TOOLS = pytest.mark.needs(needs.QUICK_BUILD, needs.CC, needs.CXX, *needs.C_BUILD_TOOLS)


@pytest.fixture(scope="module")
def prefix():
    with machine.directory("c-library") as directory:
        c_library.stage(built.library(c_library.COMPILED), directory)
        yield directory


def run_check(args, prefix, name, **options):
    program = c_library.compile_c(prefix, HERE / f"{name}.c", prefix / name, **options)
    with either_broker.highwater(args.binary) as address:
        commands.output(args.binary, "topic", "create", "t", "-p1", address=address)
        return commands.output(program, f"bootstrap.servers={address}", "t", limit_s=300)


@TOOLS
@pytest.mark.middle
def test_the_examples_run_with_tls_and_scram(args, prefix):
    with machine.directory("c-examples") as work:
        site = Site(args.binary, work / "site")
        with SecureNode(site):
            site.admin("topic", "create", "ticks", "-p1")
            properties = (site.directory / "admin.kcat.conf").read_text()
            c_library.try_out(prefix, work, properties, "ticks")


@TOOLS
@pytest.mark.middle
def test_wrong_calls_get_error_codes(args, prefix):
    run_check(args, prefix, "arguments")


@TOOLS
@pytest.mark.middle
def test_a_record_costs_one_send_and_one_copy(args, prefix):
    counts = json.loads(run_check(args, prefix, "counts", flags=("-fno-builtin", "-rdynamic")))
    assert counts["warm-up allocations"] > 0, "the library's allocations are not counted"
    assert counts["allocations"] == 0, counts
    assert counts["sends"] == counts["copies"] == counts["records"], counts
    # The kernel may stop a thread for a page that it has reclaimed.
    assert counts["sleeps"] <= counts["records"] // 100, counts


@pytest.mark.gate
@pytest.mark.needs(needs.CBINDGEN)
def test_the_header_is_current():
    source = c_library.SOURCE.relative_to(ROOT)
    run(f"cbindgen --verify --config {source}/cbindgen.toml --output {source}/include/highwater.h",
        f"{source}/src/lib.rs")

"""The cells of the matrix: `scripts/test --only cell-queues-partition`.

    TEST_ROUNDS         rounds of faults in a cell
    TEST_MIX_SECONDS    the duration of a round's random faults
    TEST_ROUND_KILLS    the least number of kills in a round of the scenario `kill`
    TEST_CLIENTS        the client libraries beside librdkafka, such as "java,franz-go" or "none"

`--seed` repeats the choice of faults, but not their timing. `-s` shows the faults and a summary.
A failed cell keeps its directory, with the clients' histories and logs and the nodes' data.
"""

import contextlib
import importlib
import os
import pkgutil
import re
from dataclasses import replace

import pytest

from kit import machine
from matrix import workloads
from matrix.cell import Cell
from matrix.scenarios import SCENARIOS
from matrix.stage import Stage
from matrix.workload import Workload
from matrix.workloads.groups import SteadyGroup
from matrix.workloads.rust_clients import RustClients
from suite import needs

SHORT_MIXES_S = 1


def rows():
    for file in pkgutil.iter_modules(workloads.__path__):
        module = importlib.import_module(f"{workloads.__name__}.{file.name}")
        for value in vars(module).values():
            is_own_class = isinstance(value, type) and value.__module__ == module.__name__
            if is_own_class and issubclass(value, Workload):
                yield value


def libraries():
    known = {library for row in rows() for library in row.libraries}
    given = os.environ.get("TEST_CLIENTS")
    wanted = set(given.split(",")) - {"none"} if given else known
    assert wanted <= known, f"TEST_CLIENTS has {wanted - known}; choose from {sorted(known)}"
    return wanted


def cell(row, column, is_short=False):
    scenario = SCENARIOS[column]
    settings = row.shape.settings + scenario.shape.get("settings", ())
    shape = replace(row.shape, **scenario.shape | {"settings": settings})

    # Only the programs of librdkafka need no build, and can log in.
    wanted = () if is_short or shape.is_secure else libraries()
    clients = [it for it in row.libraries if it in ("librdkafka", *wanted)]

    name = re.sub(r"\B(?=[A-Z])", "-", row.__name__).lower()
    marks = pytest.mark.needs(*shape.needs(), *row.needs(clients))
    return pytest.param((row, scenario, shape, clients), id=f"{name}-{column}", marks=marks)


def run(args, plan, rounds, mixes_s, kills=0):
    row, scenario, shape, clients = plan
    with (
        machine.directory("cell", keep_failed=True) as directory,
        Stage(args.binary, directory, shape) as stage,
    ):
        print(f"seed {args.seed}, in {directory}")
        with contextlib.closing(row(stage, clients, args.seed)) as load:
            load.start()
            print("summary:", Cell(load, scenario).run(rounds, mixes_s, kills))


@pytest.mark.default
@pytest.mark.parametrize("plan", [cell(SteadyGroup, "roles", is_short=True)])
def test_kills_of_nodes(args, plan):
    run(args, plan, 1, SHORT_MIXES_S)


@pytest.mark.middle
@pytest.mark.needs(needs.EPOLL)
@pytest.mark.parametrize("plan", [cell(SteadyGroup, "roles", is_short=True)])
def test_kills_of_nodes_epoll(args, plan):
    run(args, plan, 1, SHORT_MIXES_S)


@pytest.mark.middle
@pytest.mark.parametrize(
    "plan", [cell(row, row.short_scenario, is_short=True) for row in rows() if row.short_scenario]
)
def test_short_cell(args, plan):
    run(args, plan, 1, SHORT_MIXES_S)


@pytest.mark.middle
@pytest.mark.parametrize("plan", [cell(RustClients, "frozen", is_short=True)])
def test_a_frozen_host(args, plan):
    run(args, plan, 1, SHORT_MIXES_S)


@pytest.mark.gate
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("plan", [cell(row, column) for row in rows() for column in row.scenarios])
def test_cell(args, size, plan):
    _, scenario, *_ = plan
    rounds = size("TEST_ROUNDS", min(2, scenario.rounds), scenario.rounds)
    kills = size("TEST_ROUND_KILLS", 0, scenario.kills_per_round) if scenario.kills_per_round else 0
    run(args, plan, rounds, size("TEST_MIX_SECONDS", 4, 8), kills)

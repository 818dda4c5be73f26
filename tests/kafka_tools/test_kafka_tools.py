"""Runs each suite's steps against Apache Kafka and against Highwater.

Both sides do a step at the same time, then what they printed is compared; `compare.py` says how.
"""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from clients import either_broker, install
from kafka_tools import own_lag, steps_configs, steps_console, steps_data, steps_groups, steps_perf
from kafka_tools import steps_queues, steps_security, steps_topics, steps_transactions
from kafka_tools.compare import compare
from kafka_tools.side import Side
from kafka_tools.step import File, Mark, Requests, Start, Step
from kit import machine
from kit.secure_clients import ClientCluster
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.JAVA_TOOLS)]

SUITES = (
    *steps_topics.SUITES,
    *steps_console.SUITES,
    *steps_groups.SUITES,
    *steps_configs.SUITES,
    *steps_data.SUITES,
    *steps_perf.SUITES,
    *steps_transactions.SUITES,
    *steps_queues.SUITES,
)
# Apache Kafka's controller answers before its broker has applied a change.
SETTLE_S = 0.2


@contextlib.contextmanager
def beside_kafka(highwater, properties=""):
    install.tools()
    with (
        machine.directory("tools") as directory,
        either_broker.kafka(properties) as kafka,
        Side("kafka", kafka, directory / "kafka") as first,
        Side("highwater", highwater, directory / "highwater") as second,
    ):
        yield first, second


@pytest.fixture(scope="module")
def sides(args):
    # Apache Kafka has the same id.
    with either_broker.highwater(args.binary, "node_id=1") as ours, beside_kafka(ours) as both:
        yield both


def failures_of(binary, step, results, sides):
    if isinstance(step, (Mark, File, Requests)):
        return []
    if isinstance(step, Start):
        return [result.err for result in results if result.code != 0 or result.err]
    if isinstance(step, Step) and step.silent:
        return [
            f"exit code {result.code} with {side.name}: {result.err}"
            for result, side in zip(results, sides, strict=True) if result.code != step.code
        ]

    status, note, diff = compare(results, sides, step)
    print(f"{status:<10} {step.name}", note or "", sep="  ")
    failures = [] if status in ("same", "by design") else ["\n".join([note or status, *diff])]

    # Where a tool printed a group's lag, our own command has to print the same.
    return failures + own_lag.differences(binary, sides[1].values["bootstrap"], results[1].out)


def run_suite(binary, suite, sides):
    """Continues after a failure, because later steps stop the tools that earlier ones started."""
    failures = []
    with ThreadPoolExecutor(len(sides)) as pool:
        for step in suite.steps:
            results = list(pool.map(lambda side, step=step: side.do(step), sides))
            if isinstance(step, Step) and step.changes():
                time.sleep(SETTLE_S)
            failures += [f"{step.name}: {it}" for it in failures_of(binary, step, results, sides)]
    assert not failures, "\n\n".join(failures)


@pytest.mark.xdist_group("kafka-tools")
@pytest.mark.parametrize("suite", SUITES, ids=lambda suite: suite.name)
def test_tool(args, sides, suite):
    run_suite(args.binary, suite, sides)


@pytest.mark.needs(needs.OPENSSL)
@pytest.mark.parametrize("suite", steps_security.SUITES, ids=lambda suite: suite.name)
def test_secure_tool(args, directory, suite):
    with (
        ClientCluster(args.binary, directory, sets=either_broker.SETTINGS) as cluster,
        beside_kafka(cluster.address, steps_security.KAFKA_SETTINGS) as both,
    ):
        run_suite(args.binary, suite, both)

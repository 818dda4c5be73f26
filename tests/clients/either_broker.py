"""Highwater or Apache Kafka as a context manager that yields the bootstrap address."""

import contextlib

import pytest

from kit import apache_kafka, machine
from kit.highwater import Highwater
from suite import needs

# As in `apache-kafka`, a new group does not wait for more members. That would take most of a run.
SETTINGS = ["group_initial_rebalance_delay_ms=0"]
# The parameters for `named`.
BOTH = [
    "highwater",
    pytest.param("kafka", marks=[pytest.mark.gate, pytest.mark.needs(*needs.JAVA_TOOLS)]),
]


class TimelyHighwater(Highwater):
    START_S = 30
    STOP_S = 30


@contextlib.contextmanager
def highwater(program, *sets):
    with (
        machine.directory("interop") as directory,
        TimelyHighwater(program, directory / "data", sets=[*SETTINGS, *sets]) as broker,
    ):
        yield broker.address


@contextlib.contextmanager
def kafka(properties=""):
    apache_kafka.fetch()
    with (
        machine.directory("interop-kafka") as directory,
        apache_kafka.ApacheKafka(directory, properties) as broker,
    ):
        yield broker.address


def named(name, program):
    return kafka() if name == "kafka" else highwater(program)

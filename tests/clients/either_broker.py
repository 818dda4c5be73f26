"""A broker to run something of our own against: Highwater, or Apache Kafka under the same roof.

Each is a context manager that starts it on a free port, gives its bootstrap address, and leaves no
process behind. What clients of others are run against is started by `broker.py`, where starting and
stopping are checks of their own.
"""

import contextlib

from kit import apache_kafka, binary, machine
from kit.highwater import Highwater

# As `apache-kafka` does: a new group does not wait for more members.
SETTINGS = ["group_initial_rebalance_delay_ms=0"]


@contextlib.contextmanager
def highwater(program):
    with (
        machine.directory("interop") as directory,
        Highwater(program, directory / "data", sets=SETTINGS) as broker,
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


def add_options(parser):
    """Which brokers: --binary and --kafka."""
    binary.add_option(parser)
    parser.add_argument("--kafka", action="store_true", help="run it against Apache Kafka as well")


def chosen(options):
    """The brokers asked for, not started yet, by name."""
    brokers = {"highwater": highwater(options.binary)}
    return brokers | ({"kafka": kafka()} if options.kafka else {})

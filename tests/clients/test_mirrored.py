"""Every client of the matrix reads across the gaps of a topic that is mirrored from Apache Kafka.

The source is compacted and has transactions. The copy is not compacted, so its live log has the
stretched batches and the markers that cover gaps. kafka-go returns any marker as a record, so it
reads only a second copy, which is made afterwards and has none.
"""

import contextlib
import json
import os
import time

import pytest

from clients import compacted
from clients.behaviours import CLIENTS, COMPACTED
from clients.program import NEEDS, Program
from kit import apache_kafka, commands, machine
from kit.checks import running
from kit.mirrors import Mirror
from suite import needs

pytestmark = [
    pytest.mark.gate, pytest.mark.needs(*needs.JAVA_TOOLS), pytest.mark.xdist_group("mirrored"),
]

TOPIC, UNCOMPACTED = "gaps", "--config=cleanup.policy=delete"


@pytest.fixture(scope="module")
def copies(args):
    """The nodes by the name of their copy, and the variables that describe the topic."""
    apache_kafka.fetch()
    with (machine.directory("mirrored") as directory,
          apache_kafka.ApacheKafka(directory, "log.cleaner.backoff.ms=500\n") as source,
          running(args) as target, running(args) as later):
        told = compacted.create(source.address, TOPIC)
        mirror = Mirror(target, source).create(UNCOMPACTED)
        address = source.address

        def write(*words, aborts=False):
            (row,) = json.loads(commands.output(args.binary, "topic", "offsets", TOPIC, "--json",
                                                address=address))
            offsets = range(row["offset"], row["offset"] + 3)
            text = "".join(json.dumps({"key": str(it), "value": f"value {it}"}) for it in offsets)
            commands.output(args.binary, "produce", TOPIC, "--json", *words, address=address,
                            stdin=text + "?" * aborts, code=int(aborts))
            told["COMPACTED_STARTS"] += f",{offsets[1]}"
            told["COMPACTED_OFFSETS"] += "".join(f",{it}" for it in offsets if not aborts)
            # The copier covers a gap with a marker when no record follows soon.
            time.sleep(1)

        for aborts in (False, True, False, True):
            write("--transactional-id=t", aborts=aborts)
        write()
        for it in (mirror, Mirror(later, source).create(UNCOMPACTED)):
            it.run("promote", "--yes", "--idle=1s")
            it.run("verify")
        refused = commands.output(args.binary, "produce", TOPIC, "-p0", "--expect-offset=0", "-mx",
                                  address=source.address, code=1)
        assert "would ignore the expected offset" in refused, refused
        yield {"live": target, "later": later}, told


@pytest.mark.parametrize(("copy", "client"), [
    pytest.param(copy, client, marks=pytest.mark.needs(*NEEDS.get(client, ())))
    for copy in ("later", "live") for client in CLIENTS if (copy, client) != ("live", "kafka-go")
])
def test_a_client_reads_across_the_gaps(copies, copy, client):
    nodes, variables = copies
    os.environ.update(variables)
    with contextlib.closing(Program(client, nodes[copy].address)) as program:
        program.check(COMPACTED)

"""Every client of the matrix reads across the gaps of a topic that is mirrored from Apache Kafka.

The source is compacted and has transactions. The copy is not compacted, so its live log has the
stretched batches and the markers that cover gaps. kafka-go returns any marker as a record, so it
reads only a second copy, which is made afterwards and has none.
"""

import json
import os
import subprocess
import time
from argparse import Namespace
from pathlib import Path

import pytest

from behaviours import CLIENTS
from kit import apache_kafka, commands, environments
from kit.checks import running
from kit.mirrors import Mirror
from suite import needs

pytestmark = [
    pytest.mark.full,
    pytest.mark.needs(*needs.APPLICATIONS, needs.GO, needs.NPM, needs.CXX),
]

HERE, TOPIC, UNCOMPACTED = Path(__file__).parent, "gaps", "--config=cleanup.policy=delete"


def test_every_client_reads_across_the_gaps(args: Namespace, directory: Path) -> None:
    apache_kafka.fetch()
    with (apache_kafka.ApacheKafka(directory, "log.cleaner.backoff.ms=500\n") as source,
          running(args) as target, running(args) as later):
        told = json.loads(subprocess.check_output(
            [environments.TESTS.install(), HERE / "compacted.py", source.address, TOPIC]))
        mirror = Mirror(target, source).create(UNCOMPACTED)
        address = source.address

        def write(*words: str, aborts: bool = False) -> None:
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
        for node, clients in ((later, CLIENTS), (target, sorted({*CLIENTS} - {"kafka-go"}))):
            subprocess.run([HERE / "run", "--bootstrap", node.address, "--only=compacted",
                            f"--clients={','.join(clients)}"], env=os.environ | told, check=True)

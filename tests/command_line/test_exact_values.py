"""Generated records keep their values through `consume --json | produce --json`."""

import base64
import json
import struct
from pathlib import Path

import pytest

from command_line.generated_records import AvroRecords, ProtobufRecords
from command_line.test_schemas import topic
from kit import commands, packages
from kit.registry import Registry
from suite import needs

pytestmark = pytest.mark.parametrize("kind", [AvroRecords, ProtobufRecords])

RECORDS = 30
JARS = packages.TOOLS / "serializers"
ARTIFACTS = (
    "org.apache.avro:avro:1.12.0", "com.google.protobuf:protobuf-java:4.36.2",
    "org.slf4j:slf4j-api:2.0.17",
    *(f"com.fasterxml.jackson.core:jackson-{it}:2.17.2"
      for it in ("core", "databind", "annotations")),
)


def copy_and_compare(args, directory, kind, seeds):
    """Returns the schema files, each with the originals and their copies beside it."""
    cases, lines = [], []
    with Registry() as registry, topic(args) as command:
        for seed in range(seeds):
            (directory / str(seed)).mkdir()
            schema = kind(seed, directory / str(seed))
            number = registry.register("t", schema=schema.text, schemaType=kind.KIND)["id"]
            framing = struct.pack(">bi", 0, number) + kind.INDEXES
            for record in (schema.record() for _ in range(RECORDS)):
                cases.append((schema, framing, record))
                value = base64.b64encode(framing + record).decode()
                lines.append(json.dumps({"value_base64": value}))
        command("produce", "t", "--json", stdin="".join(lines))

        flags = ("--json", f"--schema-registry={registry.url}")
        decoded = command("consume", "t", "--offset=:end", *flags)
        assert not [line for line in decoded.split("\n") if '"value_error"' in line]
        command("produce", "t", *flags, stdin=decoded)
        copies = command("consume", "t", f"--offset={len(cases)}:end", "-f%v{hex}\n").split()

    for (schema, framing, record), framed in zip(cases, map(bytes.fromhex, copies), strict=True):
        assert framed.startswith(framing)
        copy = framed.removeprefix(framing)
        assert schema.value_of(copy) == schema.value_of(record), schema.text
        with schema.file.with_name("pairs").open("a") as pairs:
            print(record.hex(), copy.hex(), sep=",", file=pairs)
    return {schema.file for schema, *_ in cases}


@pytest.mark.middle
def test_python_finds_the_values_equal(args, directory, kind):
    copy_and_compare(args, directory, kind, 10)


@pytest.mark.gate
@pytest.mark.needs(*needs.JAVA_TOOLS, needs.Downloads("Avro and Protobuf for Java", "serializers"))
def test_java_finds_the_values_equal(args, directory, kind):
    def download():
        for artifact in ARTIFACTS:
            packages.run(["mvn", "-B", "-q", "dependency:copy", f"-DoutputDirectory={JARS}",
                          f"-Dartifact={artifact}"], cwd=directory)

    packages.stamped("serializers", packages.digest_of(*ARTIFACTS), download)
    files = copy_and_compare(args, directory, kind, 100)
    program = Path(__file__).with_name("SameValues.java")
    assert int(commands.output("java", "-cp", JARS / "*", program, *files)) == RECORDS * len(files)

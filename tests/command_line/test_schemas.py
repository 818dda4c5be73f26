"""`consume` and `produce` with schemas, against the serializers of confluent-kafka.

TEST_REGISTRY=URL uses that registry, such as a Karapace, instead of the stand-in.
"""

import base64
import contextlib
import importlib
import json
import os
import ssl
import sys
from argparse import Namespace
from collections.abc import Callable, Iterator
from datetime import date, datetime, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

from kit import commands, packages
from kit.checks import running
from kit.registry import SAMPLES, Registry
from confluent_kafka import schema_registry as confluent
from confluent_kafka.schema_registry import avro, json_schema, protobuf
from confluent_kafka.serialization import SerializationContext

pytestmark = pytest.mark.middle

Command = Callable[..., str]
ALL = ("consume", "t", "--offset=:end")


@contextlib.contextmanager
def topic(args: Namespace) -> Iterator[Command]:
    with running(args, sets=["offsets_topic_partitions=1",
                             "group_initial_rebalance_delay_ms=0"]) as node:
        def command(*words: object, **options: Any) -> str:
            return commands.output(args.binary, *words, address=node.address, **options)
        command("topic", "create", "t")
        yield command


def store(command: Command, **parts: bytes) -> None:
    record = {f"{name}_base64": base64.b64encode(it).decode() for name, it in parts.items()}
    command("produce", "t", "--json", stdin=json.dumps(record))


def stored(command: Command, part: str = "v") -> list[bytes]:
    return [bytes.fromhex(it) for it in command(*ALL, "-f", f"%{part}{{hex}}\n").splitlines()]


@contextlib.contextmanager
def registry_client() -> Iterator[tuple[str, Any]]:
    with Registry() as registry:
        url = os.environ.get("TEST_REGISTRY", registry.url)
        yield url, confluent.SchemaRegistryClient({"url": url})


def with_reference(client: Any, kind: str, file: str, name: str, referred: str) -> Any:
    subject = f"shared/{referred}"
    client.register_schema(subject, confluent.Schema((SAMPLES / referred).read_text(), kind))
    reference = confluent.SchemaReference(name, subject, 1)
    return confluent.Schema((SAMPLES / file).read_text(), kind, [reference])


def compare(args: Namespace, url: str, record: bytes, file: Path, message: str = "") -> None:
    """Their record decodes to the sample, and every way to encode the sample gives their bytes."""
    text, registry = (SAMPLES / f"{file.stem}.record").read_text(), f"--schema-registry={url}"
    number = int.from_bytes(record[1:5], "big")
    with topic(args) as command:
        store(command, value=record)
        for flag in (registry, f"--value-schema={file}"):
            assert (found := command(*ALL, flag, '--value-filter="name":"Zo')) == text, found
        command(*ALL, registry, '--value-filter="name":"Al', code=3)
        assert json.loads(command(*ALL, registry, "--pretty"))["value"] == json.loads(text)
        command("produce", "t", "--json", registry, stdin=command(*ALL, registry, "--json"))
        for schema in (number, f"{file.stem}-value", f"{file.stem}-value@1", f"{file}@{number}"):
            command("produce", "t", registry, f"--value-schema={schema}{message}", stdin=text)
        for named, line in ((f"{number}{message}", text.replace('"Zoë"', "5")), (file, text)):
            error = command("produce", "t", registry, f"--value-schema={named}", stdin=line, code=1)
            assert "line 1" in error and ("@none" if named == file else "string") in error, error
        assert stored(command) == [record] * 6, (stored(command), record)
        command("produce", "t", f"--value-schema={file}@none{message}", stdin=text)
        assert command("consume", "t", "--tail=1", f"--value-schema={file}{message}") == text


def test_avro_with_a_reference_and_logical_types(args: Namespace) -> None:
    trade = {
        "id": 2**53 + 1, "buyer": {"name": "Zoë"}, "side": "SELL", "day": date(2026, 3, 4),
        "price": Decimal("-123456789012345678901234567890.5"), "ticket": UUID(int=42), "note": 7,
        "at": datetime(2026, 3, 2, 8, 0, 0, 123, timezone.utc), "fees": {"x": [0.25]},
        "mark": b"\0\xff", "parent": None,
    }
    with registry_client() as (url, client):
        schema = with_reference(client, "AVRO", "trade.avsc", "desk.Party", "party.avsc")
        record = avro.AvroSerializer(client, schema)(trade, SerializationContext("trade", "value"))
        compare(args, url, record, SAMPLES / "trade.avsc")


def test_protobuf_with_imports_and_a_nested_message(args: Namespace, directory: Path) -> None:
    packages.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{SAMPLES}",
                  f"-I{Path(confluent.__file__).parents[2]}", f"--python_out={directory}",
                  "--include_imports", f"-o{directory}/book.desc", "book.proto", "venue.proto"])
    sys.path.append(str(directory))
    kind = importlib.import_module("book_pb2").Book.Quote
    quote = kind(quote_id=2**53 + 1, venue={"name": "Zoë"}, at={"seconds": 1772438400},
                 price={"currency_code": "EUR", "units": 12}, sizes=[3, 4])
    with registry_client() as (url, client):
        serialize = protobuf.ProtobufSerializer(kind, client)
        record = serialize(quote, SerializationContext("book", "value"))
        for file in (SAMPLES / "book.proto", directory / "book.desc"):
            compare(args, url, record, file, "#Book.Quote")


def test_json_schema_with_a_reference(args: Namespace) -> None:
    with registry_client() as (url, client):
        schema = with_reference(client, "JSON", "order.json", "name.json", "name.json")
        serialize = json_schema.JSONSerializer(schema, client, json_encode=lambda it: json.dumps(
            it, separators=(",", ":"), ensure_ascii=False))
        record = serialize({"id": 2**53 + 1, "name": "Zoë"}, SerializationContext("order", "value"))
        compare(args, url, record, SAMPLES / "order.json")


def test_records_that_do_not_decode_keep_their_bytes(args: Namespace) -> None:
    with Registry() as registry, topic(args) as command:
        registry.register("t-key", schema='["null", "string"]')
        flag = f"--schema-registry={registry.url}"
        values = [b"\0\0\0\0\1\2\4a", b"\0\0\0\0\x09", b"plain", b"\0\0\0\0\1\0"]
        keys = [b"\0\0\0\0\1\2\2k", (2**40).to_bytes(8, "big"), b"k", b""]
        for key, value in zip(keys, values, strict=True):
            store(command, key=key, value=value)
        saved = command(*ALL, flag, "--json")
        cut, unknown, plain, null = map(json.loads, saved.splitlines())
        assert "does not fit schema 1" in cut["value_error"] and cut["key"] == "k", cut
        assert "does not have" in unknown["value_error"] and "key_error" not in unknown, unknown
        assert (plain["value"], null["value"], null["value_schema"]) == ("plain", None, "1")
        assert json.loads(command(*ALL, flag, "-n1"))["base64"] == cut["value_base64"]
        assert "--schema-registry" in command("produce", "t", "--json", stdin=saved, code=1)
        assert "was decoded" in command("bench", "replay", "--file=-", stdin=saved, code=1)
        keyed = '{"key": {"id": 1}, "value": "text"}'
        assert "key has no schema" in command("produce", "t", "--json", flag, stdin=keyed, code=1)
        command("produce", "t", "--json", flag, stdin=saved)
        assert (stored(command, "k"), stored(command)) == (keys * 2, values * 2)


def test_a_registry_with_tls_and_a_login(args: Namespace, directory: Path) -> None:
    commands.output(args.binary, "security", "init", directory, "--no-profile")
    commands.output(args.binary, "security", "client", directory, "reader")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=directory / "ca.pem")
    tls.load_cert_chain(directory / "node-1/server.pem")
    tls.verify_mode = ssl.CERT_REQUIRED
    file = directory / "client.properties"
    with Registry(tls, "reader:hidden") as registry, Registry() as other, topic(args) as command:
        for it in (registry, other):
            it.register("t-value", schema='"int"')
        store(command, value=b"\0\0\0\0\1\x54")
        member = ("consume", "t", "--group=g", "--from-beginning", "-n1", "--decode", "-F", file)
        # The first URL never responds.
        text = f"schema.registry.url={registry.url.replace('https', 'http')},{registry.url}\n"
        for line, cause in {
            f"schema.registry.ssl.ca.location={directory}/ca.pem": "untrusted",
            f"schema.registry.ssl.keystore.location={directory}/clients/reader.pem": "unavailable",
            "basic.auth.user.info=reader:hidden": "valid login",
        }.items():
            file.write_text(text)
            assert cause in (error := command(*member, code=1)), error
            text += f"{line}\n"
        file.write_text(text)
        assert command(*member) == "42\n", "a failed run has committed the record"
        assert command(*ALL, "-F", file) == "\0\0\0\0\1T\n", "a file alone turns decoding on"
        # That one rejects any login.
        assert command(*ALL, "-F", file, "--schema-registry", other.url) == "42\n"
        for flag in (f"--schema-registry={other.url.replace('//', '//a:hidden@')}",
                     "-Xbasic.auth.user.info=a:hidden"):
            assert "hidden" not in command(*ALL, flag, code=2)


def test_a_group_commits_nothing_while_the_registry_fails(args: Namespace) -> None:
    with Registry() as registry, Registry(login="a:b") as denying, topic(args) as command:
        denying.denial = 403
        registry.register("t-value", schema='"int"')
        store(command, value=b"\0\0\0\0\1\x54")
        member = ("consume", "t", "--group=g", "--from-beginning", "-n1", "--schema-registry")
        assert "denies" in command(*member, denying.url, code=1)
        assert "check the URL" in command(*member, f"{registry.url}/api", code=1)
        assert command(*member, registry.url) == "42\n"


def test_indented_values_are_encoded_and_found_by_their_hex(args: Namespace) -> None:
    with Registry() as registry, topic(args) as command:
        registry.register("t-value", schema='{"type": "array", "items": "bytes"}')
        flag = f"--schema-registry={registry.url}"
        lines = '[\r\n  "hex:4bf9"\r\n]\r\n["AA=="]\r\n\r\n'
        command("produce", "t", flag, "--value-schema=t-value", stdin=lines)
        assert "no schema" in command("produce", "t", flag, "--json", stdin='{"value": []}', code=1)

        assert command(*ALL, flag) == '["S/k="]\n["AA=="]\n'
        assert command(*ALL, flag, "--hex", "--value-filter=4bf9") == '["hex:4bf9"]\n'


def test_an_avro_file_stands_for_one_schema(args: Namespace) -> None:
    with topic(args) as command:
        for number in (1, 2):
            store(command, value=b"\0\0\0\0%c\2a" % number)
        assert "schemas 1 and 2" in command(*ALL, f"--value-schema={SAMPLES}/party.avsc", code=1)

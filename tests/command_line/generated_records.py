"""Random Avro and Protobuf schemas, with extreme values that the official libraries encode."""

import io
import itertools
import json
import math
import random
import struct
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import avro.io
import avro.schema
from google.protobuf import descriptor_pb2, message_factory

from kit import packages

FIELDS, DEPTH = 8, 3
TEXTS = ["", "NaN", "AAPL", "null", "hex:00", 'é"\\\n\0\x7f\u202e🌊', "2026-01-01"]


class Values(random.Random):
    def integer(self, bits: int, is_signed: bool = True) -> int:
        low = -(1 << bits - 1) if is_signed else 0
        high = low + (1 << bits) - 1
        return self.choice([0, 1, low, high, self.randint(low, high), self.randint(0, high) >> 20])

    def floating(self, form: str) -> float:
        """`form` is "f" or "d"."""
        limits = [1e-45, 3.4028234663852886e38] if form == "f" else [5e-324, sys.float_info.max]
        (any_bits,) = struct.unpack(form, self.randbytes(struct.calcsize(form)))
        special = self.choice([0.0, -0.0, math.inf, -math.inf, math.nan, *limits])
        number = self.choice([special, any_bits, self.uniform(1, 1000)])
        return math.nan if math.isnan(number) else float(number)

    def some(self) -> range:
        return range(self.randrange(4))


# A schema, and what writes a random value of it. The library's own writer would choose the branch.
AvroType = tuple[Any, Callable[[], object]]


class AvroRecords:
    KIND = "AVRO"
    INDEXES = b""

    def __init__(self, seed: int, directory: Path) -> None:
        self.random, self.names, self.buffer = Values(seed), itertools.count(), io.BytesIO()
        self.out = avro.io.BinaryEncoder(self.buffer)
        schema, self.write = self.record_type(0)
        self.text, self.file = json.dumps(schema), directory / "schema.avsc"
        self.file.write_text(self.text)
        # Python has no date for most numbers, so the values are compared below their logical types.
        plain = avro.schema.parse(self.text.replace("logicalType", "remark"))
        self.reader = avro.io.DatumReader(plain)

    def scalars(self) -> list[AvroType]:
        """No two have the same underlying type, as in a union."""
        values, out = self.random, self.out

        def logical(kind: str, *names: str) -> Any:
            more = {"precision": 40, "scale": 6} if kind == "bytes" else {}
            annotated = ({"type": kind, "logicalType": it} | more for it in names)
            return values.choice([kind, *annotated])

        times = ("time-micros", "timestamp-millis", "timestamp-nanos", "local-timestamp-micros")
        return [
            ("null", lambda: None),
            ("boolean", lambda: out.write_boolean(values.random() < 0.5)),
            (logical("int", "date", "time-millis"), lambda: out.write_int(values.integer(32))),
            (logical("long", *times), lambda: out.write_long(values.integer(64))),
            ("float", lambda: out.write_float(values.floating("f"))),
            ("double", lambda: out.write_double(values.floating("d"))),
            ("string", lambda: out.write_utf8(values.choice(TEXTS))),
            (logical("bytes", "decimal"), lambda: out.write_bytes(b"\x81" + values.randbytes(14))),
            (self.named("fixed", size=3), lambda: out.write(values.randbytes(3))),
            (self.named("enum", symbols=["AAPL", "B"]), lambda: out.write_int(values.randrange(2))),
        ]

    def named(self, kind: str, **more: object) -> Any:
        return {"type": kind, "name": f"desk.N{next(self.names)}", **more}

    def any_type(self, depth: int) -> AvroType:
        choices = self.scalars()
        if depth < DEPTH and self.random.random() < 0.5:
            choices[2:] = self.random.sample(choices[2:], 2)
            choices += [self.record_type(depth), *(self.list_type(depth, it) for it in (0, 1))]
        branches = self.random.sample(choices, self.random.choice([1, 1, 2, 5]))
        if len(branches) == 1:
            return branches[0]

        def write() -> None:
            self.out.write_long(index := self.random.randrange(len(branches)))
            branches[index][1]()

        return [schema for schema, _ in branches], write

    def record_type(self, depth: int) -> AvroType:
        types = [self.any_type(depth + 1) for _ in range(FIELDS >> depth)]
        fields = [{"name": f"f{at}", "type": schema} for at, (schema, _) in enumerate(types)]
        return self.named("record", fields=fields), lambda: [write() for _, write in types]

    def list_type(self, depth: int, is_map: int) -> AvroType:
        item, write_item = self.any_type(depth + 1)

        def write() -> None:
            for key in self.random.sample(TEXTS, len(self.random.some())):
                self.out.write_long(1)
                if is_map:
                    self.out.write_utf8(key)
                write_item()
            self.out.write_long(0)

        schema = {"type": "map", "values": item} if is_map else {"type": "array", "items": item}
        return schema, write

    def record(self) -> bytes:
        start = self.buffer.tell()
        self.write()
        return self.buffer.getvalue()[start:]

    def value_of(self, record: bytes) -> object:
        """A text, in which NaN equals itself and the two zeros differ."""
        value = self.reader.read(avro.io.BinaryDecoder(io.BytesIO(record)))
        return json.dumps(value, sort_keys=True, default=repr)


KEYS = ["bool", "string", *(f"{kind}{bits}" for bits in (32, 64)
                            for kind in ("int", "uint", "sint", "fixed", "sfixed"))]
KNOWN = ["Timestamp", "Duration", "Any", "Value", "FloatValue", "DoubleValue", "UInt64Value"]
TYPES = [*KEYS, "bytes", "E", "M", *3 * ["float", "double"],
         *(f"google.protobuf.{it}" for it in KNOWN)]
# Field 99, which no schema has.
UNKNOWN_FIELD = b"\x9a\x06\x04XNYS"


class ProtobufRecords:
    KIND = "PROTOBUF"
    INDEXES = b"\0"

    def __init__(self, seed: int, directory: Path) -> None:
        self.random, self.file = Values(seed), directory / "schema.desc"
        syntax = 2 + seed % 2
        implicit = 2 * ["{}"] if syntax == 3 else []
        forms = ["optional {}", "repeated {}", "map<{1}, {0}>", *implicit]
        fields = (self.field(self.random.choice(forms), at) for at in range(3, 2 * FIELDS))
        imports = ("any", "duration", "struct", "timestamp", "wrappers")
        self.text = "\n".join([
            f'syntax = "proto{syntax}";',
            *(f'import "google/protobuf/{it}.proto";' for it in imports),
            "message M { oneof either {", self.field("{}", 1), self.field("{}", 2), "}", *fields,
            "} enum E { A = 0; B = -1; }",
        ])

        (directory / "schema.proto").write_text(self.text)
        packages.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{directory}",
                      "--include_imports", f"-o{self.file}", "schema.proto"])
        files = descriptor_pb2.FileDescriptorSet.FromString(self.file.read_bytes()).file
        self.message = message_factory.GetMessages(files)["M"]

    def field(self, form: str, number: int) -> str:
        kind = form.format(self.random.choice(TYPES), self.random.choice(KEYS))
        return f"{kind} field_{number} = {number};"

    def scalar(self, field: Any) -> object:
        values, kind = self.random, descriptor_pb2.FieldDescriptorProto.Type.Name(field.type)[5:]
        if kind[-2:].isdigit():
            return values.integer(int(kind[-2:]), not kind.startswith(("UINT", "FIXED")))
        return {
            "BOOL": values.random() < 0.5, "STRING": values.choice(TEXTS),
            "BYTES": values.randbytes(values.randrange(5)), "FLOAT": values.floating("f"),
            "DOUBLE": values.floating("d"), "ENUM": -values.randrange(2),
        }[kind]

    def fill(self, message: Any, depth: int) -> None:
        message.SetInParent()
        if message.DESCRIPTOR.name == "Value":
            message.struct_value.update({"a": [None, -0.0, self.random.random(), *TEXTS], "b": {}})
            return

        for field in message.DESCRIPTOR.fields if depth < DEPTH else ():
            if self.random.random() < 0.7:
                self.fill_field(message, field, depth + 1)
        if message.DESCRIPTOR.name == "M" and self.random.random() < 0.3:
            message.MergeFromString(UNKNOWN_FIELD)

    def fill_field(self, message: Any, field: Any, depth: int) -> None:
        held, inner = getattr(message, field.name), field.message_type
        for _ in self.random.some() if field.is_repeated else [0]:
            if inner and inner.GetOptions().map_entry:
                key, value = inner.fields
                if value.message_type:
                    self.fill(held[self.scalar(key)], depth)
                else:
                    held[self.scalar(key)] = self.scalar(value)
            elif inner:
                self.fill(held.add() if field.is_repeated else held, depth)
            elif field.is_repeated:
                held.append(self.scalar(field))
            else:
                setattr(message, field.name, self.scalar(field))

    def record(self) -> bytes:
        self.fill(message := self.message(), 0)
        return bytes(message.SerializeToString())

    def value_of(self, record: bytes) -> object:
        return self.message.FromString(record).SerializeToString(deterministic=True)

"""Any request and response as dictionaries, by the schemas in net/wire/schema. No tagged fields."""

import io
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .connection import Connection
from .encoding import Reader, unsigned_varint

LAYOUTS = {
    "bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q",
    "float64": "d", "uuid": "16s",
}
Message = dict[str, Any]


def versions_of(text: str) -> range:
    low, _, high = text.replace("+", "-999").partition("-")
    return range(int(low), int(high or low) + 1)


@dataclass
class Field:
    name: str
    kind: str
    versions: range
    nullable: range
    default: str
    fields: list["Field"]

    def children(self, version: int) -> list["Field"]:
        return [it for it in self.fields if version in it.versions]


class Schema:
    def __init__(self, text: str) -> None:
        lines = io.StringIO(text)
        _, self.name, key = next(lines).split()
        self.versions, self.flexible = (versions_of(next(lines).split()[1]) for _ in range(2))
        levels: list[list[Field]] = [[]]
        types: dict[str, list[Field]] = {}
        for line in filter(str.strip, lines):
            depth = (len(line) - len(line.lstrip())) // 2
            name, kind, versions, *rest = line.split() + ([] if depth else ["", "0+"])
            options = dict(zip(rest, rest[1:], strict=False))
            nullable = versions_of(options.get("null", "1-0"))
            field = Field(name, kind, versions_of(versions), nullable, options.get("=", "0"), [])
            # A type that occurs again does not repeat its fields.
            if kind.removeprefix("[]")[:1].isupper():
                field.fields = types.setdefault(kind.removeprefix("[]"), field.fields)
            if "tag" not in rest:
                levels[depth].append(field)
            levels[depth + 1:] = [field.fields]
        self.key, (self.request, self.response) = int(key), levels[0]

    def encode(self, version: int, field: Field, kind: str, value: Any) -> bytes:
        """None is null where that is allowed, and otherwise the default."""
        is_flexible, is_null = version in self.flexible, value is None and version in field.nullable
        if kind in LAYOUTS:
            default = b"" if kind == "uuid" else field.default == "true" or int(field.default, 0)
            return struct.pack(f">{LAYOUTS[kind]}", default if value is None else value)
        if kind.startswith("[]"):
            body = b"".join(self.encode(version, field, kind[2:], it) for it in value or [])
        elif kind in ("string", "bytes", "records"):
            body = value = value.encode() if isinstance(value, str) else value or b""
        elif is_null:
            return b"\xff"
        else:
            fields = field.children(version)
            parts = (self.encode(version, it, it.kind, value.get(it.name)) for it in fields)
            is_nullable = kind == field.kind and version in field.nullable
            return b"\1" * is_nullable + b"".join(parts) + bytes(is_flexible)
        count, layout = -1 if is_null else len(value or ""), ">h" if kind == "string" else ">i"
        return (unsigned_varint(count + 1) if is_flexible else struct.pack(layout, count)) + body

    def decode(self, version: int, field: Field, kind: str, reader: Reader) -> Any:
        is_flexible, layout = version in self.flexible, "h" if kind == "string" else "i"
        if kind in LAYOUTS:
            return reader.number(LAYOUTS[kind])
        if kind.startswith(("[]", "string", "bytes", "records")):
            count = reader.compact_count() if is_flexible else reader.number(layout)
            if kind.startswith("[]"):
                return [self.decode(version, field, kind[2:], reader) for _ in range(count)]
            return reader.take(count).decode() if kind == "string" else reader.take(count)
        if kind == field.kind and version in field.nullable and reader.number("b") < 0:
            return None
        fields = field.children(version)
        message = {it.name: self.decode(version, it, it.kind, reader) for it in fields}
        for _ in range(reader.unsigned_varint() if is_flexible else 0):
            reader.unsigned_varint()
            reader.take(reader.unsigned_varint())
        return message

    def body(self, version: int, request: Message) -> bytes:
        """Includes the tagged fields of the header."""
        return bytes(version in self.flexible) + self.encode(version, self.request, "", request)

    def parse(self, version: int, response: bytes) -> Message:
        reader = Reader(response, int(version in self.flexible and self.name != "ApiVersions"))
        return dict(self.decode(version, self.response, "", reader))


_FILES = sorted((Path(__file__).resolve().parents[2] / "net/wire/schema").glob("*.txt"))
SCHEMAS = {it.name: it for it in (Schema(path.read_text()) for path in _FILES)}


def call(connection: Connection, api: str, version: int, /, **request: Any) -> Message:
    it = SCHEMAS[api]
    return it.parse(version, connection.call(it.key, version, it.body(version, request)))


def values(message: Any, suffix: str) -> Iterator[Any]:
    """Of all fields, at any depth, whose names end like this."""
    if isinstance(message, dict):
        yield from (value for name, value in message.items() if name.endswith(suffix))
        message = list(message.values())
    for inner in message if isinstance(message, list) else []:
        yield from values(inner, suffix)


def errors(message: Message) -> set[int]:
    return set(values(message, "error_code")) - {0}

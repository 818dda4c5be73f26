"""The field paths of JSON documents and of JSON schemas, such as `.partitions[].leader`."""

import json
from collections.abc import Iterator
from typing import Any


def documents(text: str) -> Iterator[Any]:
    """Each of several concatenated documents."""
    decoder = json.JSONDecoder()
    while text := text.lstrip():
        document, end = decoder.raw_decode(text)
        text = text[end:]
        yield document


def of_value(value: Any, path: str = "") -> Iterator[str]:
    if isinstance(value, dict):
        for name, member in value.items():
            yield f"{path}.{name}"
            yield from of_value(member, f"{path}.{name}")
    elif isinstance(value, list):
        for item in value:
            yield from of_value(item, f"{path}[]")


def of_schema(schema: Any, root: Any, path: str = "") -> Iterator[str]:
    """`root` is the document that references point into."""
    if "$ref" in schema:
        target = root
        for name in schema["$ref"].split("/")[1:]:
            target = target[name]
        yield from of_schema(target, root, path)
    for keyword in ("allOf", "anyOf", "oneOf"):
        for part in schema.get(keyword, ()):
            yield from of_schema(part, root, path)
    if "items" in schema:
        yield from of_schema(schema["items"], root, f"{path}[]")
    for name, member in schema.get("properties", {}).items():
        yield f"{path}.{name}"
        yield from of_schema(member, root, f"{path}.{name}")

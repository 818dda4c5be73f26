"""The tables of docs/internals/storage-format.md, and a reader that follows them.

Nothing here knows a format: paths, positions, types, constants and checksums come from the
document. Every byte that is read is noted under its field's name, so that the bytes without a field
are found.
"""

import re
import struct
from dataclasses import dataclass, field

from kit.binary import ROOT
from kit.encoding import Reader
from kit.records import crc32c

DOCUMENT = ROOT / "docs" / "internals" / "storage-format.md"
NUMBERS = {
    f"{sign}{8 * size}{order}": struct.Struct(("<", ">")[order == "be"] + letter)
    for size, letters in ((1, "Bb"), (2, "Hh"), (4, "Ii"), (8, "Qq"))
    for sign, letter in zip("ui", letters, strict=True)
    for order in ("", "be")
}
PREFIXED = {"text": "i16be", "bytes": "i32be"}
ID_BYTES = 16
ARCHIVED_BYTES = 8
ALIGNMENT_MAX = 8
INLINE_END = b"\xff"


class Difference(AssertionError):
    """A file that differs from the document."""


@dataclass
class Field:
    at: int  # None where it follows the field before it
    type: str
    name: str


@dataclass
class Layout:
    name: str
    size: int = None
    magic: bytes = b""
    fields: list = field(default_factory=list)

    def position(self, name):
        return next(one.at for one in self.fields if one.name == name)


@dataclass
class Document:
    """The contents of the tables: layouts by name; paths, as (pattern, what it is) in their order;
    what a node does with a version that it does not know, by what has it."""

    layouts: dict
    paths: list
    versions: dict
    met: set = field(default_factory=set)  # names of layouts that something was read by

    def kind(self, path):
        """What a file is, and the parts of its path; None when the document has no such path."""
        for pattern, kind in self.paths:
            if match := pattern.fullmatch(path):
                return kind, match.groupdict()
        return None


def cells(line):
    return [cell.strip().replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", line)[1:-1]]


def code(cell):
    return re.findall(r"`([^`]+)`", cell)


def tables(text):
    """(paragraph above it, names of its columns, rows) of each table."""
    above, previous, rows = "", "", []
    for line in [*text.splitlines(), ""]:
        if line.startswith("|"):
            rows.append(cells(line))
        elif rows:
            yield above, rows[0], rows[2:]
            above, rows = line, []
        elif line:
            above = f"{above} {line}" if above and previous else line
        previous = line


def read_document(path=DOCUMENT):
    layouts, paths, parts, versions = {}, [], {}, {}
    for above, columns, rows in tables(path.read_text()):
        for layout in read_layouts(above, columns, rows):
            assert layout.name not in layouts, f"{path.name} has two tables {layout.name!r}"
            layouts[layout.name] = layout
        if columns[0] == "path":
            short, full = code(above)
            paths = [(code(row[0])[0].replace(short, full), re.search(r"\[(.+?)\]", row[1])[1])
                     for row in rows]
        elif columns[0] == "part":
            parts = {code(row[0])[0].strip("{}"): "|".join(code(row[1])) for row in rows}
        elif columns[:2] == ["what", "marker"]:
            versions = {row[0]: re.search(r"\*\*(.+?)\*\*", row[2])[1] for row in rows}
    for layout in layouts.values():
        add_padding(layout, layouts)
    paths = [(path_pattern(path, parts), kind) for path, kind in paths]
    return Document(layouts, paths, versions)


def put(layout, data, start, end, values):
    """Sets fields of the unit at `start` of a bytearray, and renews its checksum."""
    for name, value in values.items():
        one = next(one for one in layout.fields if one.name == name)
        word = one.type.split()[0]
        if word in NUMBERS:
            NUMBERS[word].pack_into(data, start + one.at, value)
        else:
            data[start + one.at : start + one.at + len(value)] = value
    one = next(one for one in layout.fields if one.type.startswith("crc32c"))
    stop, first, last = start + one.at + 4, *covered(one.type, start, end)
    content = data[first:last]
    if first < stop <= last:
        content[stop - 4 - first : stop - first] = bytes(4)
    order = "big" if one.type.startswith("crc32cbe") else "little"
    data[stop - 4 : stop] = crc32c(content).to_bytes(4, order)


def covered(kind, start, end):
    """The bytes that a checksum is of."""
    first, last = kind.split()[1].split("..")
    return start + int(first), end if last == "end" else start + int(last)


def read_layouts(above, columns, rows):
    """The layouts of a table, which has a row for each field, each unit or each metadata record."""
    if columns == ["at", "type", "field", "meaning"]:
        yield read_layout(above, [Field(int(row[0]), code(row[1])[0], row[2]) for row in rows])
    elif columns == ["unit", "fields"]:
        yield from (read_layout(caption, read_fields(cell)) for caption, cell in rows)
    elif columns == ["kind", "change", "fields"]:
        size = int(re.search(r"has (\d+) bytes", above)[1])
        for kind, _, cell in rows:
            fields = [Field(0, f"u8 = {kind}", "kind"), *read_fields(cell)]
            yield Layout(f"metadata record {kind}", size, fields=fields)


def read_fields(cell):
    """Each line of the cell begins with `position name: type`; the position is optional."""
    fields = []
    for line in filter(None, cell.split("<br>")):
        found = re.match(r"`(?:(\d+) )?(\w+): ([^`]+)`", line)
        assert found, f"no field: {line!r}"
        fields.append(Field(int(found[1]) if found[1] else None, found[3], found[2]))
    return fields


def read_layout(text, fields):
    caption = re.match(r"\*\*(.+?)\*\*(?:, (\d+) bytes?)?", text)
    assert caption, f"a layout without a name: {text!r}"
    layout = Layout(caption[1], int(caption[2]) if caption[2] else None, fields=fields)
    if magic := re.search(r"magic `(\w+)`", text):
        layout.magic = magic[1].encode()
    return layout


def add_padding(layout, layouts):
    """Fields with fixed positions do not overlap, and the rest of the layout must be zeros."""
    if layout.fields[0].at is None:
        return
    at, fields = 0, []
    for one in [*layout.fields, Field(layout.size, "zeros 0", "its end")]:
        assert one.at >= at, f"{layout.name}: {one.name} is at {one.at}, {at} is next"
        if one.at > at:
            fields.append(Field(at, f"zeros {one.at - at}", "padding"))
        fields.append(one)
        at = one.at + size_of(one.type, layouts)
    layout.fields = fields[:-1]


def path_pattern(path, parts):
    """A regular expression of a path, with each part under its name when it comes for the first
    time."""
    seen, pattern = set(), ""
    for piece in re.split(r"(\{\w+\})", path):
        if not piece.startswith("{"):
            pattern += re.escape(piece)
            continue
        name = piece.strip("{}")
        pattern += f"({parts[name]})" if name in seen else f"(?P<{name}>{parts[name]})"
        seen.add(name)
    return re.compile(pattern)


def size_of(kind, layouts=None):
    """The size of a field whose type determines it."""
    word, _, rest = kind.partition(" ")
    if word in NUMBERS:
        return NUMBERS[word].size
    if kind.startswith('"'):
        return len(kind) - 2
    if word in ("zeros", "characters"):
        return int(rest)
    if word.startswith("crc32c"):
        return 4
    if word.isdigit():
        return int(word) * layouts[rest.removeprefix("of ")].size
    return {"id": ID_BYTES, "string": ARCHIVED_BYTES, "list": ARCHIVED_BYTES, "box": 4}[word]


class Content:
    """The bytes of one file, and which of them have been read as what."""

    def __init__(self, document, data, name):
        self.layouts, self.met = document.layouts, document.met
        self.data, self.name = bytes(data), name
        self.spans = []

    def wrong(self, at, message):
        return Difference(f"{self.name}, position {at}: {message}")

    def check(self, holds, at, message):
        if not holds:
            raise self.wrong(at, message)

    def note(self, start, stop, name):
        self.check(stop <= len(self.data), start, f"the file ends within {name}")
        if start < stop:
            self.spans.append((start, stop, name))

    def zeros(self, start, stop, name):
        self.note(start, stop, name)
        rest = self.data[start:stop].lstrip(b"\0")
        self.check(not rest, stop - len(rest), f"{name} is not zero")

    def read(self, name, start, end=None):
        """One unit: its fields by name, and where it ends."""
        layout, at, found = self.layouts[name], start, {}
        self.met.add(name)
        end = len(self.data) if end is None else end
        for one in layout.fields:
            at = at if one.at is None else start + one.at
            value, at = self.value(one, at, start, end, found)
            if one.type.split()[0] != "zeros":
                found[one.name] = value
        return found, at

    def peek(self, name, field_name, start):
        """A number of a unit that is not read yet; None where the file ends before it."""
        one = next(one for one in self.layouts[name].fields if one.name == field_name)
        shape = NUMBERS[one.type.split()[0]]
        at = start + one.at
        return shape.unpack_from(self.data, at)[0] if at + shape.size <= len(self.data) else None

    def value(self, one, at, start, end, before):
        word, _, rest = one.type.partition(" ")
        if word in NUMBERS:
            return self.number(one, word, at)
        if word in PREFIXED or word == "varint":
            return self.counted(one, at, before)
        if word in ("zeros", "characters") or one.type.startswith('"') or word == "id":
            stop = at + size_of(one.type)
            if word == "zeros":
                self.zeros(at, stop, one.name)
            else:
                self.note(at, stop, one.name)
            value = self.data[at:stop]
            self.check(not one.type.startswith('"') or value == one.type.strip('"').encode(),
                       at, f"{one.name} is {value}, not {one.type}")
            return value, stop
        if word.startswith("crc32c"):
            return self.checksum(one, at, start, end)
        if word == "string":
            return self.string(one.name, at), at + ARCHIVED_BYTES
        if word == "list":
            return self.listed(one.name, at, rest.removeprefix("of ")), at + ARCHIVED_BYTES
        if word == "box":
            distance, after = self.number(one, "i32", at)
            self.check(0 <= at + distance < at, at, f"{one.name} points to {at + distance}")
            name = rest.removeprefix("of ")
            name = name if name in self.layouts else f"{name} {self.data[at + distance]}"
            return self.read(name, at + distance)[0], after
        if word == "array":
            count, at = self.number(one, "i32be", at)
            return self.elements(count, rest.removeprefix("of "), at)
        count = int(word) if word.isdigit() else before[word]
        return self.elements(count, rest.removeprefix("of "), at)

    def number(self, one, kind, at):
        shape = NUMBERS[kind]
        self.note(at, at + shape.size, one.name)
        value, = shape.unpack_from(self.data, at)
        _, constant, wanted = one.type.partition(" = ")
        is_right = not constant or value == int(wanted, 0)
        self.check(is_right, at, f"{one.name} is {value}, not {wanted}")
        return value, at + shape.size

    def counted(self, one, at, before):
        """Numbers of a variable length, and what has its own length in front of it or before it."""
        word, _, length_name = one.type.partition(" ")
        start = at
        if word == "varint":
            number = Reader(self.data, at)
            try:
                value = number.varint()
            except IndexError:
                raise self.wrong(start, f"the file ends within {one.name}") from None
            self.note(start, number.at, one.name)
            return value, number.at
        if length_name:
            length = before[length_name]
        else:
            length, at = self.number(one, PREFIXED[word], at)
        stop = at + max(length, 0)
        self.note(at, stop, one.name)
        value = None if length < 0 else self.data[at:stop]
        return value.decode() if value is not None and word == "text" else value, stop

    def checksum(self, one, at, start, end):
        first, last = covered(one.type, start, end)
        kind = "u32be" if one.type.startswith("crc32cbe") else "u32"
        found, stop = self.number(one, kind, at)
        self.check(last <= len(self.data), at, "the file ends before what the checksum covers")
        content = bytearray(self.data[first:last])
        if first <= at < last:
            content[at - first : stop - first] = bytes(stop - at)
        right = crc32c(content)
        self.check(found == right, at, f"{one.name} is {found:#x}, its bytes give {right:#x}")
        return found, stop

    def elements(self, count, name, at):
        found = []
        for _ in range(count):
            element, at = self.read(name, at)
            found.append(element)
        return found, at

    # Archives.

    def string(self, name, at):
        self.note(at, at + ARCHIVED_BYTES, name)
        raw = self.data[at : at + ARCHIVED_BYTES]
        if raw[0] & 0xC0 != 0x80:
            return raw.partition(INLINE_END)[0].decode()
        number, distance = struct.unpack("<Ii", raw)
        start, length = at + distance, number & 0x3F | number >> 8 << 6
        self.check(0 <= start < at, at, f"{name} points to {start}")
        self.note(start, start + length, name)
        return self.data[start : start + length].decode()

    def listed(self, name, at, element):
        distance, count = struct.unpack_from("<iI", self.data, at)
        self.note(at, at + ARCHIVED_BYTES, name)
        start = at + distance
        self.check(0 <= start and count * self.layouts[element].size <= at - start or not count,
                   at, f"{name} has {count} elements at {start}")
        return self.elements(count, element, start)[0]

    def archive(self, name, start, end):
        """The value at the end of an archive; between its parts lie at most a few zeros."""
        before, self.spans = self.spans, []
        root = end - self.layouts[name].size
        self.check(root >= start and (root - start) % ALIGNMENT_MAX == 0, start, f"no {name}")
        found, _ = self.read(name, root, end)
        at = start
        for first, last, _ in sorted(self.spans):
            is_padding = first - at < ALIGNMENT_MAX
            self.check(is_padding, at, "bytes of the archive that nothing points to")
            if at < first:
                self.zeros(at, first, "padding")
            at = max(at, last)
        self.spans = before + self.spans
        return found

    def finish(self):
        """Every byte belongs to one field. The fields, as (position, name)."""
        at = 0
        for start, stop, name in sorted(self.spans):
            self.check(start >= at, start, f"{name} begins within another field")
            self.check(start == at, at, f"{start - at} bytes that no field has, before {name}")
            at = stop
        self.check(at == len(self.data), at, f"{len(self.data) - at} bytes that no field has")
        return [(start, name) for start, _, name in sorted(self.spans)]

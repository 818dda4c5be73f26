"""Numbers, strings and bytes as Kafka's protocol has them, written and read.

Strings have a length of two bytes, bytes one of four; the compact ones of flexible versions a
variable length, one more than it is.
"""

import struct


def string(text):
    raw = text.encode()
    return struct.pack(">h", len(raw)) + raw


def binary(raw):
    return struct.pack(">i", len(raw)) + raw


def unsigned_varint(number):
    """Seven bits a byte, the lowest first."""
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def varint(number):
    """A signed number of up to 64 bits, zigzag."""
    return unsigned_varint((number << 1 ^ number >> 63) & 0xFFFFFFFFFFFFFFFF)


def compact_string(text):
    raw = text.encode()
    return unsigned_varint(len(raw) + 1) + raw


class Reader:
    """Reads an answer from front to back."""

    __slots__ = ("at", "data")

    def __init__(self, data, at=0):
        self.data, self.at = data, at

    def numbers(self, layout):
        """As `struct` names them, big-endian; `x` passes over a byte."""
        layout = ">" + layout
        found = struct.unpack_from(layout, self.data, self.at)
        self.at += struct.calcsize(layout)
        return found

    def number(self, layout):
        (found,) = self.numbers(layout)
        return found

    def take(self, count):
        """So many bytes; an absent field has -1 and gives none."""
        begin = self.at
        self.at += max(count, 0)
        if self.at > len(self.data):
            raise ValueError(f"{count} bytes at {begin} of {len(self.data)}")
        return self.data[begin : self.at]

    def string(self):
        """An absent one is empty."""
        return self.take(self.number("h")).decode()

    def binary(self):
        return self.take(self.number("i"))

    def unsigned_varint(self):
        result = shift = 0
        while True:
            byte = self.data[self.at]
            self.at += 1
            result |= (byte & 0x7F) << shift
            shift += 7
            if not byte & 0x80:
                return result

    def varint(self):
        number = self.unsigned_varint()
        return number >> 1 ^ -(number & 1)

    def compact_count(self):
        """How many there are of what follows; -1 where it is absent."""
        return self.unsigned_varint() - 1

    def compact_binary(self):
        return self.take(self.compact_count())

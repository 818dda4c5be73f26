"""Our client lists the keys of Java's clients and of librdkafka. Its unit tests go through each.

These tests compare the lists with the real clients, so that an upgrade of one shows its new keys.
"""

import ctypes
from pathlib import Path

import confluent_kafka
import pytest

from clients import install
from kit import commands
from kit.binary import ROOT
from suite import needs

pytestmark = pytest.mark.middle

LISTS = ROOT / "client" / "client" / "src" / "config"


def listed(name: str) -> set[str]:
    return set((LISTS / name).read_text().split())


@pytest.mark.needs(*needs.JAVA)
def test_the_keys_of_java_are_listed() -> None:
    program = Path(__file__).with_name("ClientKeys.java")
    printed = commands.output("java", "-cp", f"{install.JAVA_LIBRARIES}/*", program)
    assert {it for it in printed.splitlines() if " " not in it} == listed("java_keys.txt")


def test_the_keys_of_librdkafka_are_listed(directory: Path) -> None:
    # The extension module leads to the librdkafka that it is linked with.
    library, libc = ctypes.CDLL(confluent_kafka.cimpl.__file__), ctypes.CDLL(None)
    libc.fopen.restype = ctypes.c_void_p
    table = directory / "properties.md"
    file = ctypes.c_void_p(libc.fopen(bytes(table), b"w"))
    library.rd_kafka_conf_properties_show(file)
    libc.fclose(file)

    # Callbacks have a "dedicated API", and no text can set them.
    lines = [it for it in table.read_text().splitlines() if "see dedicated API" not in it]
    rows = [[cell.strip() for cell in line.split("|")] for line in lines if "|" in line]
    assert {row[0] for row in rows if row[1] in ("*", "C", "P")} == listed("librdkafka_keys.txt")

"""The binary has every interface of released.txt, and the generated pages describe it."""

import pytest

from source.programs import run

pytestmark = pytest.mark.default


def test_interfaces(args):
    run("scripts/interfaces --binary", args.binary)


def test_reference(args):
    run("scripts/reference --check --binary", args.binary)

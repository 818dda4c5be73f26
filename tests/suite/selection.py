"""Selects tests by tier, by name and by part. Every test has to be in a tier."""

import argparse
from collections.abc import Generator

import pytest

from suite.needs import ROOT_USER

CI_TIERS = ("default", "middle")
TIERS = (*CI_TIERS, "gate", "search")
# The search also runs a test of another tier that takes one of these fixtures.
SEARCHING_FIXTURES = {"size", "seed"}


def part(text: str) -> tuple[int, int]:
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise argparse.ArgumentTypeError(f"{text} is no part; write 1/3, 2/3 or 3/3, for example")
    return number, count


def pytest_addoption(parser: pytest.Parser) -> None:
    for flag in ("--gate", "--middle", "--quick", "--list"):
        parser.addoption(flag, action="store_true")
    parser.addoption("--only")
    parser.addoption("--part", type=part, default=(1, 1))


def pytest_configure(config: pytest.Config) -> None:
    options = config.option
    if options.gate + bool(options.search) + options.middle + options.quick > 1:
        raise pytest.UsageError("--gate, --search, --middle and --quick exclude each other")


def uses_dist_build(options: argparse.Namespace) -> bool:
    return bool(options.gate or options.search)


def plain_id(node_id: str) -> str:
    """A test's id without the group that pytest-xdist appends to it."""
    return node_id.rpartition("@")[0] if node_id.rfind("@") > node_id.rfind("]") else node_id


def tier_of(item: pytest.Item) -> str:
    """The marker of a parameter overrides that of its function, which overrides the file's."""
    markers = [marker for node in item.listchain() for marker in node.own_markers]
    tiers = [marker.name for marker in markers if marker.name in TIERS]
    if not tiers:
        raise pytest.UsageError(f"{item.nodeid} is in no tier; mark it with one of {TIERS}")
    needs_root = any(ROOT_USER in need.args for need in item.iter_markers("needs"))
    if needs_root and tiers[-1] in CI_TIERS:
        raise pytest.UsageError(f"{item.nodeid} needs root; mark it gate, or use ROOT_ALREADY")
    return tiers[-1]


def names_of(item: pytest.Item) -> set[str]:
    """What --only may call a test: its folder, file, function, or function and parameters."""
    function, _, parameters = item.name.rstrip("]").partition("[")
    names = (item.path.parent.name, item.path.stem, function, f"{function}-{parameters}")
    return {name.removeprefix("test_").replace("_", "-").rstrip("-") for name in names}


def named(items: list[pytest.Item], only: str) -> list[pytest.Item]:
    wanted = set(only.replace("_", "-").split(","))
    for name in wanted.difference(*map(names_of, items)):
        raise pytest.UsageError(f"--only names no test with {name!r}; --list prints all tests")
    return [item for item in items if wanted & names_of(item)]


def is_in_selected_tier(item: pytest.Item) -> bool:
    options, tier = item.config.option, tier_of(item)
    fixtures = set(getattr(item, "fixturenames", ()))
    if options.quick:
        return tier in CI_TIERS and "args" not in fixtures
    if options.middle:
        return tier == "middle"
    if options.gate:
        return tier != "search"
    if options.search:
        return tier == "search" or bool(fixtures & SEARCHING_FIXTURES)

    is_named = options.only or options.keyword or options.markexpr or options.file_or_dir
    return bool(is_named or options.list) or tier == "default"


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Generator[None, None, None]:
    """Runs before the other plug-ins, so that a part stays the same when it is resumed."""
    candidates = items if config.option.only is None else named(items, config.option.only)
    number, count = config.option.part
    items[:] = list(filter(is_in_selected_tier, candidates))[number - 1 :: count]
    yield

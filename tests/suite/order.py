"""Orders the tests so that the workers finish at about the same time."""

from collections import Counter

import pytest


def group_of(item: pytest.Item) -> str:
    """One worker runs all tests of a group."""
    marker = item.get_closest_marker("xdist_group")
    return str(marker.args[0]) if marker else item.nodeid


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    # The search has its own order.
    if config.option.search:
        return

    sizes = Counter(map(group_of, items))

    def rank(item: pytest.Item) -> tuple[bool, bool, int]:
        # A test that runs alone waits for all others to pause, so such tests come last, together.
        is_alone = bool(item.get_closest_marker("alone"))
        return is_alone, not item.get_closest_marker("waiting"), -sizes[group_of(item)]

    items.sort(key=rank)

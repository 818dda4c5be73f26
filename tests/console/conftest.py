from collections.abc import Callable

import pytest


@pytest.fixture(autouse=True)
def _choose_looks(size: Callable[..., int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TEST_ALL_LOOKS", str(size("TEST_ALL_LOOKS", 0, 1)))

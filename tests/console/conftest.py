import pytest


@pytest.fixture(autouse=True)
def _choose_looks(pytestconfig: pytest.Config, monkeypatch: pytest.MonkeyPatch) -> None:
    if pytestconfig.option.gate:
        monkeypatch.setenv("TEST_ALL_LOOKS", "1")

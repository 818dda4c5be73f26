"""--search MINUTES: runs tests in an order that the seed picks, until the time is spent."""

import argparse
import random
import time

import pytest

DEADLINE = pytest.StashKey[float]()
OUT_OF_TIME = "the search had no time left"


def minutes(text: str) -> float:
    if not text.replace(".", "", 1).isdecimal() or not float(text):
        raise argparse.ArgumentTypeError(f"{text} is no time budget; give minutes, such as 60")
    return float(text)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--search", type=minutes)


def pytest_report_header(config: pytest.Config) -> list[str]:
    return [f"searching with --seed {config.option.seed}"] if config.option.search else []


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.option.search:
        # In a fixed order, short searches would never reach the last tests.
        random.Random(config.option.seed).shuffle(items)
        config.stash[DEADLINE] = time.monotonic() + 60 * config.option.search


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.config.option.search and time.monotonic() > item.config.stash[DEADLINE]:
        pytest.skip(OUT_OF_TIME)

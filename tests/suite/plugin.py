"""Loads our plug-ins; pytest.ini names this module."""

from pathlib import Path

import pytest

# Most assertions are in helper modules, which pytest would not make show their values.
PACKAGES = [path.parent.name for path in Path(__file__).parents[1].glob("*/__init__.py")]
pytest.register_assert_rewrite(*(it for it in PACKAGES if it != "suite"), "harness", "packager")

pytest_plugins = [
    "suite.selection", "suite.resuming", "suite.conditions", "suite.order", "suite.search",
    "suite.fixtures", "suite.logs", "suite.times",
]

"""Plots for the manual. They have fixed ids and no date, so equal figures give equal files."""

from pathlib import Path
from typing import Any

from kit import environments


def subplots(*shape: int, **options: Any) -> Any:
    pyplot = environments.PLOTS.load("matplotlib.pyplot")
    pyplot.switch_backend("svg")
    pyplot.rcParams.update({"svg.hashsalt": "highwater", "svg.fonttype": "none"})
    return pyplot.subplots(*shape, layout="constrained", **options)


def save(figure: Any, path: Path) -> None:
    figure.savefig(path, metadata={"Date": None}, bbox_inches="tight")

"""Which build of Highwater a command runs: what cargo built last, or what --binary names."""

import argparse
import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def target_dir():
    """Cargo's target directory; a relative one is seen from the repository, where cargo runs."""
    return ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target")


def existing(text):
    """The type of an option that names a program."""
    path = Path(text).resolve()
    if not path.is_file():
        raise argparse.ArgumentTypeError(
            f"there is no {path}; `cargo build --release` makes one in {target_dir()}/release"
        )
    return path


def add_option(parser):
    """--binary, absolute when it is parsed."""
    parser.add_argument(
        "--binary", type=existing, default=str(target_dir() / "release" / "highwater"),
        metavar="PATH", help="the highwater binary (default: the release build)",
    )

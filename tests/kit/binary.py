"""Which build of Highwater a command runs: what cargo built last, or what --binary names."""

import argparse
import os
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Arguments of cargo. Each set of packages has other features, and the C library turns some on. With
# it, this builds the very binary that scripts/package ships.
DIST_BUILD = (
    "build --profile dist --package highwater-node --package highwater-c "
    "--package highwater-floor --package highwater-perf-micro"
)


def target_dir():
    """Cargo's target directory; a relative one is seen from the repository, where cargo runs."""
    return ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target")


def existing(text):
    """The type of an option that names a program."""
    path = Path(text).resolve()
    if not path.is_file():
        raise argparse.ArgumentTypeError(
            f"there is no {path}; `scripts/run --once` builds one in {target_dir()}/quick"
        )
    return path


def add_option(parser):
    """--binary, absolute when it is parsed."""
    builds = [target_dir() / profile / "highwater" for profile in ("quick", "release")]
    latest = max(builds, key=lambda path: path.stat().st_mtime if path.exists() else 0)
    parser.add_argument(
        "--binary", type=existing, default=str(latest), metavar="PATH",
        help="the highwater binary (default: the later of the quick and the release build)",
    )

"""The file of recorded interfaces, and its comparison with those of a binary."""

from pathlib import Path

HEADER = "# Interfaces that programs rely on. Check or extend this list with scripts/interfaces.\n"


def read(path: Path) -> set[str]:
    lines = path.read_text(encoding="utf-8").splitlines()
    return {line for line in lines if line and not line.startswith("#")}


def write(path: Path, interfaces: set[str]) -> None:
    path.write_text(HEADER + "".join(f"{line}\n" for line in sorted(interfaces)), encoding="utf-8")


def compare(recorded: set[str], found: set[str]) -> tuple[str, bool]:
    """A report, and whether the check passed."""
    added, missing = sorted(found - recorded), sorted(recorded - found)
    lines = [f"  new: {line}" for line in added] + [f"  MISSING: {line}" for line in missing]
    summary = f"interfaces: {len(recorded)} recorded, {len(missing)} missing, {len(added)} new"
    if missing:
        summary += "; restore the missing ones, because existing programs may use them"
    elif added:
        summary += "; --record adds the new ones"
    return "\n".join([*lines, summary]), bool(recorded) and not missing

"""The history in a file of baselines, which gives the reason for every count that has risen.

An entry has the new `instructions` of the pieces that moved, and a `reason` if any of them rose.
A count is compared with its last entry, not with the last baseline, so small rises add up.
"""

from typing import Any

Entry = dict[str, Any]
# Keyed hashes and the compiler's inlining move a count by less than this share.
NOISE = 0.01


def extended(history: list[Entry], pieces: dict[str, Entry], reason: str = "") -> list[Entry]:
    """The history, with another entry if any piece is new or has moved."""
    last = {name: count for entry in history for name, count in entry["instructions"].items()}
    moved = {
        name: piece["instructions"] for name, piece in pieces.items()
        if name not in last or abs(piece["instructions"] - last[name]) > NOISE * last[name]
    }
    return [*history, {"reason": reason, "instructions": moved}] if moved else history


def unexplained_rises(history: list[Entry]) -> list[str]:
    """Describes each rise in an entry that has no reason."""
    last: dict[str, int] = {}
    rises = []
    for entry in history:
        for name, count in entry["instructions"].items():
            if count > last.get(name, count) and not entry["reason"].strip():
                rises.append(f"{name}: {last[name]:,} -> {count:,}")
            last[name] = count
    return rises

"""Reads Markdown pages, and replaces their generated parts, which stand between marker comments."""

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path


def section(page: Path, heading: str) -> str:
    """The text below a heading, up to the next one."""
    _, found, rest = page.read_text(encoding="utf-8").partition(f"# {heading}\n")
    assert found, f"{page.name} has no heading {heading!r}"
    return rest.split("\n##")[0]


def blocks(page: Path, heading: str) -> list[tuple[str, str]]:
    """The language and the text of each code block of a section."""
    found = re.findall(r"```(\w+)\n(.*?) *```", section(page, heading), re.DOTALL)
    assert found, f"{page.name} has no code below {heading!r}"
    return [(language, re.sub(r"(?m)^ +", "", text)) for language, text in found]


def rows(text: str) -> list[list[str]]:
    """The cells of the text's first table, without its head."""
    found = re.search(r"(?m)(^\|.*\n)+", text)
    assert found, f"no table in {text!r}"
    return [[it.strip() for it in line.split("|")[1:-1]] for line in found[0].splitlines()[2:]]


def markers(name: str) -> tuple[str, str]:
    return f"<!-- begin generated: {name} -->", f"<!-- end generated: {name} -->"


def with_parts(page: str, parts: Mapping[str, str]) -> str:
    """Returns the page with the text between the markers of each named part replaced."""
    for name, text in parts.items():
        begin, end = markers(name)
        before, _, rest = page.partition(begin)
        _, found, after = rest.partition(end)
        if not found:
            raise ValueError(f"the page lacks the markers {begin} and {end}")
        page = f"{before}{begin}\n\n{text.strip()}\n\n{end}{after}"
    return page


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A Markdown table without padding, so that a changed cell changes one line."""
    lines = [head, ["---"] * len(head), *rows]
    escaped = ([cell.replace("|", "\\|") for cell in line] for line in lines)
    return "\n".join(f"| {' | '.join(line)} |" for line in escaped)

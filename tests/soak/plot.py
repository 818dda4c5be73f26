"""A recording as SVG: a panel for each resource, and in it a line for each node."""

import math
from collections.abc import Iterator

from .samples import TITLES, Recording

COLOURS = ("#0072b2", "#d55e00", "#009e73")
WIDTH, HEIGHT = 380, 170
MARGIN = 55


def text(x: float, y: float, words: str, anchor: str = "start", colour: str = "#222") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{colour}">{words}</text>'


def panel(recording: Recording, resource: str) -> Iterator[str]:
    seconds = recording.plan.seconds
    samples = [it for it in recording.samples if it.at_s <= seconds]
    top = 20 * math.ceil(1.1 * max((it.used[resource] for it in samples), default=1) / 20)
    budgets = dict.fromkeys(f"{it:,.0f}" for it in recording.plan.budgets[resource])
    yield text(0, -10, f"{TITLES[resource]} (budget {' / '.join(budgets)})")
    yield f'<rect x="{WIDTH / 2}" width="{WIDTH / 2}" height="{HEIGHT}" fill="#f3f3f3"/>'
    for share in (0, 0.25, 0.5, 0.75, 1):
        y = HEIGHT * (1 - share)
        yield f'<path d="M0 {y}h{WIDTH}" stroke="#ddd"/>'
        yield text(-6, y + 4, f"{top * share:,.0f}", "end")
        yield text(WIDTH * share, HEIGHT + 16, f"{seconds * share / 60:.3g} min", "middle")
    for event in recording.events:
        yield f'<path d="M{event.at_s / seconds * WIDTH:.0f} {HEIGHT}v-6" stroke="#222"/>'
    for node, colour in enumerate(COLOURS, 1):
        points = " ".join(
            f"{it.at_s / seconds * WIDTH:.0f},{HEIGHT * (1 - it.used[resource] / top):.0f}"
            for it in samples if it.node == node
        )
        yield f'<polyline points="{points}" fill="none" stroke="{colour}"/>'


def svg(recording: Recording) -> str:
    box = f"0 0 {2 * WIDTH + 3 * MARGIN} {2 * HEIGHT + 3 * MARGIN}"
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="{box}" style="font: 12px sans-serif">',
        '<rect width="100%" height="100%" fill="white"/>',
        *(text(MARGIN * at, 20, f"node {at}", colour=it) for at, it in enumerate(COLOURS, 1)),
        text(MARGIN * 4, 20, "Ticks mark restarts and reassignments. Node 1 is never restarted."),
    ]
    for at, resource in enumerate(TITLES):
        row, column = divmod(at, 2)
        origin = f"{MARGIN + column * (WIDTH + MARGIN)} {MARGIN + row * (HEIGHT + MARGIN)}"
        parts += [f'<g transform="translate({origin})">', *panel(recording, resource), "</g>"]
    return "\n".join([*parts, "</svg>\n"])

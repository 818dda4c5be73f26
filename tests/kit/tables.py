"""Tables in Markdown that also read well on a terminal."""


def table(head, rows):
    """Numbers are written with commas and stand on the right, as does the head above them."""
    is_number = [all(isinstance(row[at], (int, float)) for row in rows) for at in range(len(head))]
    lines = [list(head)]
    lines += [[f"{one:,}" if isinstance(one, (int, float)) else one for one in row] for row in rows]
    widths = [max(len(line[at]) for line in lines) for at in range(len(head))]

    def line(cells):
        padded = (
            cell.rjust(width) if number else cell.ljust(width)
            for cell, width, number in zip(cells, widths, is_number, strict=True)
        )
        return f"| {' | '.join(padded)} |"

    rule = "|".join(
        "-" * (width + 1) + ":" if number else "-" * (width + 2)
        for width, number in zip(widths, is_number, strict=True)
    )
    return "\n".join([line(lines[0]), f"|{rule}|", *map(line, lines[1:])])

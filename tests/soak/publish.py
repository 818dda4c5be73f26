"""Copies the results of the last soak into the manual.

    PYTHONPATH=tests python3 -m soak.publish
"""

from kit import binary, pages
from soak import plot, samples, verdict


def main() -> None:
    recording = samples.load(binary.target_dir() / "soak")
    results = f"{verdict.summary(recording)}\n\n![Resources of the three nodes over time](soak.svg)"

    page = binary.ROOT / "docs/guarantees.md"
    page.write_text(pages.with_parts(page.read_text(), {"soak results": results}))
    page.with_name("soak.svg").write_text(plot.svg(recording))


if __name__ == "__main__":
    main()

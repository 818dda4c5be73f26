"""Three small nodes under client churn: nothing is lost, and their resources stay bounded.

    scripts/chaos/soak                  an hour of librdkafka clients, restarts and reassignments
    scripts/chaos/soak --seconds 120    the short form, which does not judge flatness
    scripts/chaos/soak --flood all      each kind of churn at full speed, then a restart
    scripts/chaos/soak --judge DIR      judges the samples of a run, also an unfinished one
    scripts/chaos/soak --judge DIR --report     also updates docs/guarantees.md and its plot

A run needs root, for its own network, mounts and process ids. docs/guarantees.md has the criteria.
"""

import faulthandler
import sys
import tempfile
from pathlib import Path

from kit import binary, checks, pages
from soak import flood, plot, run, samples, site, verdict

# Beyond its duration, for startup and the last checks. Then a run prints its stacks and fails.
GRACE_S = 480


def main() -> list[str]:
    """Returns the failures."""
    parser = checks.parser(__doc__)
    parser.add_argument("--binary", type=Path, default=binary.target_dir() / "release/highwater")
    parser.add_argument("--seconds", type=int, help="default: 3600, or at most 120 for each flood")
    parser.add_argument("--output", type=Path, metavar="DIR", help="for samples, plot and logs")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--flood", choices=["all", *flood.KINDS])
    mode.add_argument("--judge", type=Path, metavar="DIR")
    parser.add_argument("--report", action="store_true", help="update docs/guarantees.md")
    args = parser.parse_args()
    if args.judge:
        return judge(args.judge, args.report)
    if not args.binary.is_file():
        parser.error(f"there is no {args.binary}; `cargo build --release` makes one")
    program = site.isolate(args.binary)
    output = args.output or Path(tempfile.mkdtemp(prefix="highwater-soak-"))
    output.mkdir(parents=True, exist_ok=True)
    print(f"output in {output}", flush=True)
    if args.flood:
        failures = []
        for kind in flood.KINDS if args.flood == "all" else [args.flood]:
            faulthandler.dump_traceback_later((args.seconds or 120) + GRACE_S, exit=True)
            failures += flood.run(program, output, kind, args.seconds or 120)
        return failures
    faulthandler.dump_traceback_later((args.seconds or 3600) + GRACE_S, exit=True)
    run.soak(program, output, args.seconds or 3600)
    return judge(output, args.report)


def judge(output: Path, updates_manual: bool) -> list[str]:
    recording = samples.load(output)
    summary = verdict.summary(recording)
    picture = plot.svg(recording)
    print(summary)
    (output / "soak.svg").write_text(picture)
    if updates_manual:
        page = binary.ROOT / "docs/guarantees.md"
        results = f"{summary}\n\n![Resources of the three nodes over time](soak.svg)"
        page.write_text(pages.with_parts(page.read_text(), {"soak results": results}))
        page.with_name("soak.svg").write_text(picture)
    return verdict.failures(recording)


if __name__ == "__main__":
    failed = main()
    print(*(f"FAIL: {it}" for it in failed), f"soak: {'FAILED' if failed else 'passed'}", sep="\n")
    sys.exit(bool(failed))

"""Runs the suite of our own Rust client against real brokers, on both of its runtimes.

    scripts/interop/rust-client                       Highwater, target/release/highwater
    scripts/interop/rust-client --binary BIN          another build of it
    scripts/interop/rust-client --kafka               Apache Kafka as well, by `apache-kafka`

Prints a row for each behaviour with what came of it on each broker and runtime; what a failure said
follows. Exit code 1 when one failed. The suite itself is client/client/tests/broker.
"""

import json
import os
import re
import subprocess
import sys

import either_broker
from kit.binary import ROOT
from kit.checks import parser

VARIABLE = "HIGHWATER_TEST_BOOTSTRAP_SERVER"
# As the whole workspace is built for its tests, so that nothing is built twice: with `--test`,
# Cargo compiles the dependencies once more.
BUILD = ["cargo", "test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]
SUITE_LIMIT_S = 600
BUILD_LIMIT_S = 1800
# A behaviour that hangs ends with the suite's limit; this many run side by side.
THREADS = 4
RESULT = re.compile(r"^test (\w+)::([\w:]+) \.\.\. (\w+)", re.MULTILINE)


def build_suite() -> str:
    lines = subprocess.check_output([*BUILD, "-q"], cwd=ROOT, timeout=BUILD_LIMIT_S).splitlines()
    programs = (it for it in map(json.loads, lines) if it.get("executable"))
    return next(it["executable"] for it in programs if it["target"]["name"] == "broker")


def run_suite(suite, bootstrap):
    """{(runtime, behaviour): ok or FAILED}, and all that was printed."""
    environment = os.environ | {VARIABLE: bootstrap}
    command = [suite, f"--test-threads={THREADS}"]
    done = subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False,
        timeout=SUITE_LIMIT_S,
    )
    results = {(runtime, name): said for runtime, name, said in RESULT.findall(done.stdout)}
    if done.returncode != 0 and "FAILED" not in results.values():
        sys.exit(f"the suite did not run:\n{done.stdout}{done.stderr}")
    return results, done.stdout


def table(columns):
    """Rows of behaviours, columns of broker and runtime."""
    names = sorted({name for results, _ in columns.values() for _, name in results})
    runtimes = sorted({one for results, _ in columns.values() for one, _ in results})
    heads = [(broker, runtime) for broker in columns for runtime in runtimes]
    width = max(map(len, names))
    print(" " * width, *(f"{broker}/{runtime}" for broker, runtime in heads), sep="  ")
    for name in names:
        cells = (
            columns[broker][0].get((runtime, name), "-").ljust(len(f"{broker}/{runtime}"))
            for broker, runtime in heads
        )
        print(name.ljust(width), *cells, sep="  ")


def main():
    words = parser(__doc__)
    either_broker.add_options(words)
    brokers = either_broker.chosen(words.parse_args())
    suite = build_suite()
    columns = {}
    for name, started in brokers.items():
        with started as bootstrap:
            columns[name] = run_suite(suite, bootstrap)
    table(columns)
    failed = False
    for broker, (results, printed) in columns.items():
        bad = [f"{runtime}::{name}" for (runtime, name), said in results.items() if said != "ok"]
        if bad:
            failed = True
            print(f"\n{broker}: {len(bad)} of {len(results)} failed\n{printed}")
        else:
            print(f"\n{broker}: {len(results)} passed")
    sys.exit(failed)


if __name__ == "__main__":
    main()

"""`highwater bench`, the load generator both brokers are measured with, and what it reports."""

import subprocess

from kit.binary import ROOT

from .machine import CannotMeasure, say
from .processes import finish

PRODUCE = "produce"
FETCH = "fetch"
WORKLOADS = ROOT / "perf/workloads"


class LoadGenerator:
    """Runs `highwater bench` on the client's core; prints its warnings."""

    def __init__(self, binary, core):
        self.binary = binary
        self.core = core

    def run(self, kind, address, topic, *arguments, seconds, what):
        """The report of one run, as it printed it."""
        command = [self.binary, "bench", kind, "--bootstrap-server", address, "--topic", topic]
        command += ["--seconds", seconds, "--threads", 1, "--first-core", self.core]
        command += ["--json", "--quiet"]
        command = [str(part) for part in (*command, *arguments)]
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            text=True,
        )
        report = finish(process, command, reports_failures=True)
        for warning in report.get("warnings", []):
            # Windows are short on purpose, so each would warn of its highest percentiles.
            if warning["kind"] != "too-few-samples":
                say(f"  {what or kind}: {warning['text']}")
        return report


def produce_arguments(record_bytes, connections, pace, warm_up_s):
    """Flags of random records with acks=all; `pace` is a rate, a closed loop or a ladder."""
    return [
        "--record-bytes", record_bytes, "--payload", "random", "--acks", "all", *pace,
        "--connections", connections, "--warm-up-seconds", warm_up_s,
    ]


def series_of(report, name):
    """A series of the only run; refuses what was not wholly measured."""
    if len(report["runs"]) != 1:
        raise CannotMeasure(f"the bench reports {len(report['runs'])} runs; expected is one")
    return checked(report["runs"][0], name)


def checked(run, name):
    """A run's series of that name, if it has samples and no errors."""
    for series in run["series"]:
        if series["name"] != name:
            continue
        if series["errors"] > 0:
            raise CannotMeasure(f"{series['errors']} requests of {run['label']} ({name}) failed: "
                                f"{series.get('error_examples')}")
        if series["records"] == 0:
            raise CannotMeasure(f"{run['label']} ({name}) counted no record")
        return series
    names = ", ".join(series["name"] for series in run["series"])
    raise CannotMeasure(f"the bench reports no series {name!r}, but {names}")

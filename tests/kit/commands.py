"""The command line of the binary: any command, against a broker or not, and `log verify`."""

import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from kit import machine

LIMIT_S = 60


def is_secure(address: str) -> bool:
    """Whether it belongs to a cluster of `secure_clients`."""
    return address.endswith(f":{os.environ.get('SECURE_PORT')}")


def environment_for(address: str) -> dict[str, str]:
    config = {"HIGHWATER_COMMAND_CONFIG": os.environ["JAVA_CONFIG"]} if is_secure(address) else {}
    return {"HIGHWATER_BOOTSTRAP_SERVER": address} | config


def run(binary, *words, address=None, stdin=None, limit_s=LIMIT_S, environment=None, **options):
    """Runs a command; the result is that of `subprocess.run`, which takes the other options."""
    environment = environment_for(address) if address else environment or {}
    return subprocess.run(
        [str(word) for word in (binary, *words)], input=stdin or "", capture_output=True, text=True,
        timeout=limit_s, check=False, env=machine.environment(environment), **options,
    )


def output(binary, *words, code=0, **options):
    """Standard output, or standard error of a command that has to fail with that code."""
    done = run(binary, *words, **options)
    if done.returncode != code:
        told = " ".join(map(str, (Path(binary).name, *words)))
        raise AssertionError(
            f"{told}: exit code {done.returncode}, expected {code}\n"
            f"{done.stdout}{done.stderr}".rstrip()
        )
    return done.stderr if code else done.stdout


@dataclass
class Verified:
    """The report of `log verify` on a stopped node."""

    code: int
    told: list  # objects, the summary last
    said: str  # on standard error

    @property
    def damages(self):
        return [one for one in self.told if one.get("gravity") == "damage"]

    @property
    def notes(self):
        """Findings that a crash explains."""
        return [one for one in self.told if one.get("gravity") == "note"]

    @property
    def summary(self):
        return self.told[-1]


def log_verify(binary, data_dir, limit_s=LIMIT_S):
    done = run(binary, "log", "verify", data_dir, "--json", limit_s=limit_s)
    told = [json.loads(line) for line in done.stdout.splitlines()]
    return Verified(done.returncode, told, done.stderr.strip())


def verify_undamaged(binary, data_dir):
    """Fails if `log verify` finds damage in what a killed or stopped broker left; its report."""
    verified = log_verify(binary, data_dir)
    fine = verified.code == 0 and verified.told and not verified.damages
    assert fine, f"log verify: {verified.damages[:10] or verified.said}"
    return verified

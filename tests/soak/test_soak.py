"""Three small nodes under client churn: nothing is lost, and their resources stay bounded.

docs/guarantees.md has the criteria. The samples and their plot go to target/soak, from where
publish.py takes them.

    TEST_SOAK_SECONDS     3600 in the gate; otherwise 120, which is too short to judge flatness
    TEST_FLOOD_SECONDS    the longest duration of each flood, 15 by default
"""

import faulthandler
import os

import pytest

from kit import binary
from soak import flood, plot, run, samples, site, verdict
from suite import needs

FLOOD_S = int(os.environ.get("TEST_FLOOD_SECONDS") or 15)
# Beyond its duration, for startup and the last checks. Then a run prints its stacks and fails.
GRACE_S = 480
# The nodes end with the test's process, however that ends.
PRIVATE_PROCESSES = needs.Wrapper(("unshare", "--pid", "--mount-proc", "--kill-child"))

pytestmark = [
    pytest.mark.gate,
    pytest.mark.needs(needs.ROOT_USER, needs.PRIVATE_NETWORK, needs.IP, PRIVATE_PROCESSES),
]


@pytest.mark.waiting
@pytest.mark.timeout(0)
def test_churn(args, capfd, pytestconfig):
    """librdkafka clients, restarts and reassignments."""
    usual = 3600 if pytestconfig.option.gate else 120
    seconds = int(os.environ.get("TEST_SOAK_SECONDS") or usual)
    output = binary.target_dir() / "soak"
    output.mkdir(parents=True, exist_ok=True)

    # A client that holds Python's lock would stop pytest's time limit too.
    with capfd.disabled():
        faulthandler.dump_traceback_later(seconds + GRACE_S, exit=True)
        run.soak(site.isolate(args.binary), output, seconds)

    recording = samples.load(output)
    print(verdict.summary(recording))
    (output / "soak.svg").write_text(plot.svg(recording))

    failures = verdict.failures(recording)
    assert not failures, "\n".join(failures)


# A flood has to reach a rate.
@pytest.mark.alone
@pytest.mark.timeout(FLOOD_S + GRACE_S)
@pytest.mark.parametrize("kind", flood.KINDS)
def test_floods(args, kind):
    failures = flood.run(site.isolate(args.binary), kind, FLOOD_S)
    assert not failures, "\n".join(failures)

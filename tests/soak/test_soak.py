"""Three small nodes under client churn: nothing is lost, and their resources stay bounded.

docs/guarantees.md has the criteria. The samples and their plot go to target/soak.

    TEST_SOAK_SECONDS     120 by default, which is too short to judge flatness; 3600 for a release
    TEST_SOAK_REPORT=1    updates docs/guarantees.md and its plot
    TEST_FLOOD_SECONDS    the longest duration of each flood, 15 by default
"""

import faulthandler
import os

import pytest

from kit import binary, pages
from soak import flood, plot, run, samples, site, verdict
from suite import needs

SOAK_S = int(os.environ.get("TEST_SOAK_SECONDS") or 120)
FLOOD_S = int(os.environ.get("TEST_FLOOD_SECONDS") or 15)
# Beyond its duration, for startup and the last checks. Then a run prints its stacks and fails.
GRACE_S = 480
# The nodes end with the test's process, however that ends.
PRIVATE_PROCESSES = needs.Wrapper(("unshare", "--pid", "--mount-proc", "--kill-child"))

# Both tests require a rate, so they run alone.
pytestmark = [
    pytest.mark.full, pytest.mark.alone,
    pytest.mark.needs(needs.ROOT_USER, needs.PRIVATE_NETWORK, needs.IP, PRIVATE_PROCESSES),
]


@pytest.mark.timeout(0)
def test_churn(args, capfd):
    """librdkafka clients, restarts and reassignments."""
    output = binary.target_dir() / "soak"
    output.mkdir(parents=True, exist_ok=True)

    # A client that holds Python's lock would stop pytest's time limit too.
    with capfd.disabled():
        faulthandler.dump_traceback_later(SOAK_S + GRACE_S, exit=True)
        run.soak(site.isolate(args.binary), output, SOAK_S)

    recording = samples.load(output)
    summary, picture = verdict.summary(recording), plot.svg(recording)
    print(summary)
    (output / "soak.svg").write_text(picture)
    if os.environ.get("TEST_SOAK_REPORT"):
        page = binary.ROOT / "docs/guarantees.md"
        results = f"{summary}\n\n![Resources of the three nodes over time](soak.svg)"
        page.write_text(pages.with_parts(page.read_text(), {"soak results": results}))
        page.with_name("soak.svg").write_text(picture)

    failures = verdict.failures(recording)
    assert not failures, "\n".join(failures)


@pytest.mark.timeout(FLOOD_S + GRACE_S)
@pytest.mark.parametrize("kind", flood.KINDS)
def test_floods(args, kind):
    failures = flood.run(site.isolate(args.binary), kind, FLOOD_S)
    assert not failures, "\n".join(failures)

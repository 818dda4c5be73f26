"""Our clients break no rule in an everyday event that Java or librdkafka keeps."""

import functools
import warnings

import pytest

from everyday import play, script
from suite import needs

pytestmark = pytest.mark.needs(*needs.JAVA)


def group_of(kind):
    """One worker plays all events of a group at once. A truncation needs a cluster of its own."""
    return "everyday-truncate" if kind == "truncate" else "everyday"


def check(results):
    print(play.summary(results))
    if failure := play.failure(results):
        pytest.fail(failure, pytrace=False)
    verdicts = (pair for it in results for pair in it.verdicts.items())
    if any(verdict.breaches for client, verdict in verdicts if client in play.OURS):
        warnings.warn(f"our clients share a fault with both stock clients\n{play.summary(results)}",
                      stacklevel=1)


@pytest.fixture(scope="module")
def results_of_group(request, args):
    """Plays the selected events of a group when the first of their tests asks."""
    items = (it for it in request.session.items if getattr(it, "function", None) is test_event)
    kinds = [item.callspec.params["kind"] for item in items]

    @functools.cache
    def played(group):
        scripts = [it for kind in kinds if group_of(kind) == group for it in script.of_kind(kind)]
        try:
            return play.play("highwater", args.binary, scripts)
        except Exception as error:
            # Otherwise each further test would play them all again.
            return error

    return played


@pytest.mark.middle
@pytest.mark.parametrize(
    "kind", [pytest.param(it, marks=pytest.mark.xdist_group(group_of(it))) for it in script.KINDS]
)
def test_event(results_of_group, kind):
    results = results_of_group(group_of(kind))
    if isinstance(results, Exception):
        raise results
    own = [it for it in results if it.script.has(kind)]
    assert len(own) == len(script.of_kind(kind)) >= script.CROSSINGS
    check(own)


@pytest.mark.gate
@pytest.mark.alone
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("broker", ["highwater", "kafka"])
def test_seeds(args, broker, seed, size):
    seeds = range(seed, seed + size("TEST_SEEDS", 200, 200))
    check(play.play(broker, args.binary, [script.of_seed(it) for it in seeds]))

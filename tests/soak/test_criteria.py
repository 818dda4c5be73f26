"""The soak's checks fail on histories and recordings that break its criteria."""

import pytest

from soak.ledger import Ledger, Record
from soak.samples import Outcome, Plan, Progress, Recording, Sample
from soak.verdict import failures

pytestmark = pytest.mark.middle

HOUR = range(0, 3600, 5)


def record(offset, key=None):
    return Record(offset, "t", 0, offset, key, timestamp_ms=1000)


def is_lost(expected, found, expired_ms):
    ledger = Ledger()
    ledger.audit([expected], found, expired_ms)
    return bool(ledger.failures())


def recording(memory=lambda at_s: 80, rounds=lambda at_s: at_s):
    return Recording(
        Plan(3600, "highwater", {"memory": [190]}, {"groups": 1}),
        [Sample(at_s, 1, {"memory": memory(at_s)}, memory(at_s)) for at_s in HOUR],
        [Progress(at_s, {"groups": rounds(at_s)}) for at_s in HOUR],
        outcome=Outcome(1, 1, []),
    )


def test_a_plain_record_may_only_expire():
    assert is_lost(record(0), [record(1)], expired_ms=999)
    assert not is_lost(record(0), [record(1)], expired_ms=1001)
    assert not is_lost(record(0), [record(0)], expired_ms=999)


def test_a_keyed_record_may_only_be_superseded():
    assert is_lost(record(1, b"a"), [record(0, b"a"), record(2, b"b")], 1001)
    assert not is_lost(record(1, b"a"), [record(2, b"a")], 999)


def test_aborted_duplicated_and_unread_records_are_found():
    ledger = Ledger()
    ledger.aborted.add(0)
    ledger.acknowledged += [record(1), record(2)]
    for read in (record(0), record(1), record(1)._replace(offset=5)):
        ledger.read(read)
    assert list(ledger.violations) == ["aborted records were read", "records were duplicated"]
    assert ledger.unread() == [record(2)]


def assert_fails(run, reason):
    (failure,) = failures(run)
    assert reason in failure


def test_growth_in_the_first_half_passes():
    assert failures(recording(lambda at_s: min(at_s / 20, 90))) == []


def test_a_leak_within_the_budget_fails():
    assert_fails(recording(lambda at_s: 60 + at_s / 120), "not flat")


def test_one_peak_over_the_budget_fails():
    assert_fails(recording(lambda at_s: 191 if at_s == 5 else 80), "exceeds the budget")


def test_a_stalled_workload_fails():
    assert_fails(recording(rounds=lambda at_s: min(at_s, 1900)), "groups: only 100")


def test_an_unfinished_run_fails():
    run = recording()
    run.outcome = None
    assert_fails(run, "did not finish")

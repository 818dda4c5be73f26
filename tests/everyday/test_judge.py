"""The judge finds each kind of fault in a history, and accepts what Kafka's clients may do."""

import pytest

from everyday import events, judge, script
from everyday.history import (
    OPERATOR, Assigned, Called, Failed, Harmless, NewLog, Note, Placed, Raised, Read, Recovered,
    Returned, Sent, Stored, Waived,
)
from everyday.judge import Breach, Rule, Verdict
from everyday.play import Result, failure

pytestmark = pytest.mark.middle

SKIP = Breach(0, Rule.NO_SKIP, "reader")
FROM_START, FROM_END = NewLog(0, is_owed_from_start=True), NewLog(0, is_owed_from_start=False)


def stored(values, first=0, time=0.0, writer=OPERATOR):
    """Each letter is a record of partition 0."""
    return [
        entry
        for offset, value in enumerate(values, first)
        for entry in (Sent(writer, 0, value, time=time), Stored(value, offset, time=time))
    ]


def read(values, reader="one", time=0.0):
    return [Read(reader, 0, -1, value, time=time) for value in values]


def test_repeated_records_and_an_unread_tail_are_no_skip():
    assert not judge.breaches([FROM_START, *stored("abcd"), *read("ab"), *read("abc", "two")])


@pytest.mark.parametrize("values", ["bc", "ac"])
def test_a_record_before_one_that_was_read_is_skipped(values):
    assert judge.breaches([FROM_START, *stored("abc"), *read(values)]) == [SKIP]


def test_a_waived_record_is_not_skipped():
    assert not judge.breaches([FROM_START, *stored("abc"), Waived(["b"]), *read("ac")])


def test_from_the_end_records_are_owed_after_the_first_one_read():
    assert not judge.breaches([FROM_END, *stored("abcd"), *read("cd")])
    assert judge.breaches([FROM_END, *stored("abcd"), *read("bd")]) == [SKIP]


def test_placed_readers_are_owed_the_first_record_of_an_idle_partition():
    history = [FROM_END, *stored("a"), Placed(), *stored("bc", first=1)]
    assert not judge.breaches([*history, *read("bc")])
    assert judge.breaches([*history, *read("c")]) == [SKIP]


def test_an_old_position_skips_records_of_a_new_log():
    history = [FROM_START, *stored("ab"), *read("ab"), FROM_START, *stored("xyz")]
    assert not judge.breaches([*history, *read("xyz")])
    assert judge.breaches([*history, *read("z")]) == [SKIP]


def test_a_writer_may_fail_only_a_record_that_is_not_due():
    def history(is_due):
        return [FROM_START, Sent("writer", 0, "a", is_due), Failed("a", "too large")]

    assert not judge.breaches(history(is_due=False))
    assert judge.breaches(history(is_due=True)) == [Breach(0, Rule.NO_SKIP, "writer")]


def test_a_former_owner_gets_no_record_from_well_after_the_handover():
    late = 10 + judge.HANDOVER_SLACK_S + 1
    handover = [FROM_START, Assigned("one", [0]), Assigned("two", [0], time=10)]
    old, new = stored("a", time=11), stored("a", time=late)
    returns = Assigned("one", [0], time=late)

    assert not judge.breaches([*handover, *old, *read("a", time=late)])
    assert not judge.breaches([*handover, *new, *read("a", "two", time=late)])
    assert not judge.breaches([*handover, *new, returns, *read("a", time=late)])
    found = judge.breaches([*handover, *new, *read("a", time=late)])
    assert found == [Breach(0, Rule.ONE_READER, "reader")]


def test_a_call_misses_its_deadline_by_returning_late_or_never():
    call, last = Called("one", "commit", 5), 5 + judge.DEADLINE_SLACK_S
    missed = [Breach(0, Rule.DEADLINE, "commit")]

    assert not judge.breaches([call, Returned("one", "commit", time=last), Note("", time=99)])
    assert not judge.breaches([call, Note("the run ends", time=last)])
    assert judge.breaches([call, Returned("one", "commit", time=last + 1)]) == missed
    assert judge.breaches([call, Returned("two", "commit"), Note("", time=last + 1)]) == missed


def test_every_reader_needs_a_new_record_in_time_after_a_recovery():
    history = [FROM_START, *stored("a"), Recovered(30, [0], ["one"], None), *stored("b", first=1)]
    stall = [Breach(0, Rule.GOES_ON, "reader")]

    assert not judge.breaches([*history, *read("ab", time=30)])
    assert judge.breaches([*history, *read("a")]) == stall
    assert judge.breaches([*history, *read("ab", time=31)]) == stall
    assert judge.breaches([*history, *read("ab", "two")]) == stall


def test_the_writer_has_to_store_a_record_itself_after_a_recovery():
    history = [FROM_START, Recovered(30, [0], [], "writer")]
    assert not judge.breaches([*history, *stored("a", writer="writer"), *read("a")])
    found = judge.breaches([*history, *stored("a"), *read("a")])
    assert found == [Breach(0, Rule.GOES_ON, "writer")]


def test_an_error_counts_only_in_a_harmless_event_and_outside_a_close():
    error = Raised("one", "commits are pending")
    assert judge.breaches([Harmless(), error]) == [Breach(0, Rule.GOES_ON, "error")]
    assert not judge.breaches([error, Harmless(), Raised("one", "denied", step=1)])
    assert not judge.breaches([Harmless(), Called("one", "close", 30), error])


def test_a_breach_is_excused_only_if_no_stock_client_keeps_the_rule():
    breach = Breach(2, Rule.NO_SKIP, "reader")
    breaks, keeps, stalls_earlier = Verdict([breach], 3), Verdict([], 3), Verdict([], 1)
    breaks_elsewhere = Verdict([Breach(1, Rule.NO_SKIP, "reader")], 3)

    assert judge.is_excused(breach, [breaks, breaks])
    assert judge.is_excused(breach, [breaks, stalls_earlier])
    for stock in ([breaks, keeps], [breaks, breaks_elsewhere], [stalls_earlier], []):
        assert not judge.is_excused(breach, stock), stock


@pytest.mark.parametrize(("kind", "is_fault"), [("crash", False), ("recreate", True)])
def test_nothing_excuses_a_broken_promise(kind, is_fault):
    verdict = Verdict([Breach(1, Rule.NO_SKIP, "reader")], 1)
    verdicts = dict.fromkeys(["async", "java", "librdkafka"], verdict)
    result = Result(script.of_kind(kind)[0], {"async": [Note("its history")]}, verdicts)

    printed = failure([result])
    assert bool(printed) == is_fault
    assert not is_fault or all(it in printed for it in ("seed 0", "recreate/0", "its history"))


def test_200_seeds_cross_every_event_with_both_protocols_and_both_starts():
    scripts = [script.of_seed(seed) for seed in range(1, 201)]
    crossed = {(event.kind, it.protocol, it.start) for it in scripts for event in it.events}
    assert len(crossed) == len(script.KINDS) * script.CROSSINGS


def test_every_kind_of_event_has_its_steps():
    assert [name for name in script.KINDS if not hasattr(events, name)] == ["truncate"]

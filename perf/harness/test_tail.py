"""The ratios that `perf/run tail` reports."""

import pytest

from kit import pages

from .tail_report import (
    HIGHWATER, KAFKA, RAW, RAW_WRITE, Layout, Window, ratios, slow_requests_table, targets_table,
)

pytestmark = pytest.mark.middle


def windows(*p99_us, p50_us=1):
    return [Window({"p50_us": p50_us, "p99_us": it}) for it in p99_us]


def test_a_ratio_pairs_the_windows_of_each_round():
    rounds = {("quiet", HIGHWATER): windows(1, 2, 9), ("quiet", KAFKA): windows(4, 8, 3)}
    assert list(ratios(rounds, nodes=1)) == [("p99 over Kafka's, quiet", 0.25, 0.33)]


def test_a_ratio_is_left_out_if_its_other_side_was_not_measured():
    assert not list(ratios({("bulk", HIGHWATER): windows(1)}, nodes=1))


def test_targets_depend_on_the_number_of_nodes_and_a_miss_is_bold():
    rounds = {
        (RAW, RAW_WRITE): windows(10), ("new-topic", HIGHWATER): windows(40),
        ("quiet", HIGHWATER): windows(20, p50_us=10), ("bulk", HIGHWATER): windows(90, p50_us=18),
    }
    table = targets_table({Layout("xfs-disk", nodes): rounds for nodes in (1, 3)})
    one, three = [["4.00", ""], ["**1.80**", "≤ 1.5"]], [["**4.00**", "≤ 3"], ["1.80", "≤ 2"]]
    assert [row[2:] for row in pages.rows(table + "\n")] == one + three


def slow_window(ms, is_reported=True):
    slowest = {"unread_ns": 0, "stages": {"disk_ns": ms * 1e6}, "longest_turn": None,
               "write_bytes_ahead": 5e5}
    return Window({"p99_us": ms}, slowest=slowest if is_reported else None)


def slow_requests(*rounds):
    table = slow_requests_table({Layout("xfs-disk", 1): {("bulk", HIGHWATER): list(rounds)}})
    return pages.rows(table + "\n")


def test_the_slow_request_is_that_of_the_median_round():
    rows = slow_requests(slow_window(9), slow_window(1), slow_window(4))
    assert rows == [["xfs-disk, 1 node", "bulk", "disk 4.0 ms, 0.5 MB pending"]]


def test_the_nearest_round_stands_in_for_a_median_round_without_a_slow_request():
    rows = slow_requests(slow_window(9), slow_window(1), slow_window(4, is_reported=False))
    assert rows == [["xfs-disk, 1 node", "bulk", "disk 1.0 ms, 0.5 MB pending"]]


def test_a_situation_without_any_slow_request_keeps_its_row():
    rows = slow_requests(slow_window(4, is_reported=False))
    assert rows == [["xfs-disk, 1 node", "bulk", "none: other requests were slower in every round"]]

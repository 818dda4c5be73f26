"""Histories as text."""

import tempfile
import unittest
from pathlib import Path

import pytest

from histories import files

pytestmark = pytest.mark.middle

BEGIN = {
    "index": 0, "type": "invoke", "f": "poll", "process": 4, "time": 1, "value": [["poll"]]
}
POLL = {
    "index": 3, "type": "ok", "f": "poll", "process": 4, "time": 12,
    "value": [["poll", {0: [[0, 10], [1, 11]], 7: [[2, 5]]}]],
    "rebalance-log": [{"keys": [0, 7]}],
}


class Files(unittest.TestCase):
    def test_a_history_is_read_as_it_was_written(self):
        history = [BEGIN, POLL]
        with tempfile.TemporaryDirectory() as directory:
            files.write(history, Path(directory))
            self.assertEqual(files.read(Path(directory) / "history.jsonl"), history)
            lines = (Path(directory) / "history.edn").read_text().splitlines()
        self.assertEqual(len(lines), 2)
        self.assertIn(":value [[:poll]]", lines[0])

    def test_edn_has_keywords_where_jepsen_expects_them(self):
        self.assertEqual(
            files.operation_edn(POLL),
            "{:index 3, :type :ok, :f :poll, :process 4, :time 12, "
            ":value [[:poll {0 [[0 10] [1 11]], 7 [[2 5]]}]], :rebalance-log [{:keys [0 7]}]}",
        )
        send = {
            "type": "info", "f": "send", "value": [["send", 2, [None, 9]], ["send", 2, 8]],
            "error": 'a "late" answer', "seek-to-beginning?": True,
        }
        self.assertEqual(
            files.operation_edn(send),
            "{:type :info, :f :send, :value [[:send 2 [nil 9]] [:send 2 8]], "
            ':error "a \\"late\\" answer", :seek-to-beginning? true}',
        )

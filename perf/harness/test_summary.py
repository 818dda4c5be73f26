"""The README and docs/performance.md have the figures that were measured."""

import pytest

from . import summary


@pytest.mark.middle
def test_the_summaries_match_the_measurements():
    for page, text in summary.updated_pages().items():
        assert page.read_text() == text, "run `perf/publish --only`"

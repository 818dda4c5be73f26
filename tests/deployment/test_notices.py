import unittest

import pytest

from packager import notices

pytestmark = pytest.mark.middle


class NoticesTest(unittest.TestCase):
    def test_linked_crates_and_bundled_c_code_are_named_and_build_tools_are_not(self):
        text = notices.text("gnu")
        self.assertRegex(text, r"\nmonoio \S+: MIT OR Apache-2.0")
        self.assertIn("For Zstandard software", text)
        self.assertNotRegex(text, r"\n(serde_derive|criterion|highwater-store) ")

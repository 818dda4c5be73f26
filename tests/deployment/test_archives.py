import os
import unittest
from unittest import mock

import pytest

from kit import machine
from packager import archives

pytestmark = pytest.mark.middle


def obstacle(rustup):
    """With this shell script as the only rustup."""
    with machine.directory("rustup") as directory, mock.patch.dict(os.environ, PATH=str(directory)):
        if rustup:
            (directory / "rustup").write_text(f"#!/bin/sh\n{rustup}\n")
            (directory / "rustup").chmod(0o755)
        return archives.static_obstacle()


class StaticTargetTest(unittest.TestCase):
    def test_an_installed_target_needs_no_download(self):
        self.assertIsNone(obstacle(f'[ "$2" = list ] && echo {archives.STATIC_TARGET}'))

    def test_a_missing_target_is_installed(self):
        self.assertIsNone(obstacle("true"))

    def test_a_failed_download_is_the_reason(self):
        reason = obstacle('[ "$2" = list ] || { echo "error: no network" >&2; exit 1; }')
        self.assertRegex(reason, r"rustup target add \S+-musl` failed: error: no network")

    def test_a_machine_without_rustup_has_a_reason(self):
        self.assertEqual(obstacle(None), "rustup is missing")

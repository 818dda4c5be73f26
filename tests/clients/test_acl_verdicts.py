"""Compares a million random ACL verdicts with those of Apache Kafka's StandardAuthorizer."""

import subprocess
from pathlib import Path

import pytest

from kit import apache_kafka
from kit.binary import target_dir
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(needs.QUICK_BUILD, *needs.JAVA_TOOLS)]


def test_acl_verdicts():
    apache_kafka.fetch()
    ours = target_dir() / "quick" / "examples" / "acl_cases"
    theirs = [apache_kafka.SCRIPT, "java", Path(__file__).parent / "java" / "AclVerdicts.java"]

    with subprocess.Popen([ours], stdout=subprocess.PIPE) as cases:
        assert subprocess.call(theirs, stdin=cases.stdout) == 0
    assert cases.returncode == 0

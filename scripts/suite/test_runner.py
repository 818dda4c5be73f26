"""The runner's verdicts, with steps that need nothing."""

import contextlib
import io
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from suite import needs, steps
from suite.progress import Progress, fingerprint
from suite.runner import Runner
from suite.steps import Step


def outcomes(*chosen, file=Path(os.devnull)):
    runner = Runner(is_full=False, binary=Path("/bin/true"), progress=Progress(file, "source"))
    with contextlib.redirect_stdout(io.StringIO()):
        runner.run(list(chosen))
        return runner.sum_up(), [(it.step.name, it.outcome) for it in runner.results]


class RunnerTest(unittest.TestCase):
    def test_a_failure_fails_the_run_and_later_steps_still_run(self):
        found = outcomes(Step("a", "", "exit 3"), Step("b", "", "$HIGHWATER"))
        self.assertEqual(found, (False, [("a", "FAILED"), ("b", "passed")]))

    def test_a_failure_beside_the_others_fails_the_run(self):
        found = outcomes(Step("a", "", "exit 3", is_beside=True), Step("b", "", "true"))
        self.assertEqual(found, (False, [("b", "passed"), ("a", "FAILED")]))

    def test_a_run_without_steps_does_not_pass(self):
        self.assertEqual(outcomes(), (False, []))

    def test_a_missing_package_that_may_not_be_installed_is_an_obstacle(self):
        missing = needs.Package("no-such-program", "its-package")
        self.assertIn("apt-get install its-package", missing.obstacle(False))

    def test_the_default_tier_needs_no_root_and_names_are_unique(self):
        known = steps.everything(is_full=False)
        self.assertEqual(len({step.name for step in known}), len(known))
        for step in known:
            self.assertTrue(step.is_full_only or needs.ROOT_USER not in step.needs, step.name)
        self.assertEqual({it.name for it in known if it.tier == "default"}, {*steps.DEFAULT_TIER})

    def test_only_a_pass_with_the_same_source_is_resumed(self):
        chosen = Step("a", "", "true"), Step("b", "", "false")
        with tempfile.TemporaryDirectory() as directory:
            file = Path(directory, "progress")
            subprocess.run(["git", "init", "-q", directory], check=True)
            before = fingerprint(file.parent)
            outcomes(*chosen, file=file)
            self.assertNotEqual(fingerprint(file.parent), before)
            for source, passed in (("source", [True, False]), ("changed", [False, False])):
                self.assertEqual(list(map(Progress(file, source).has_passed, chosen)), passed)

"""Our plug-ins, in a pytest of their own on small made-up tests."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from kit import addresses, commands
from kit.binary import ROOT

pytestmark = pytest.mark.middle

TESTS = """
import os, pytest, threading
from kit.server import Server
from suite import needs

pytestmark = pytest.mark.default

def test_fails():
    with Server(["sh", "-c", "echo ready to fail; exec sleep 60"]):
        assert 2 + 2 == 5

def test_passes(): pass

@pytest.mark.gate
def test_thread():
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()

@pytest.mark.needs(needs.Package("no-such-program", "its-package"))
def test_lacks_a_package(): pass

@pytest.mark.middle
@pytest.mark.needs(needs.EPOLL)
@pytest.mark.parametrize("flag", [1, pytest.param(0, marks=pytest.mark.gate)])
def test_wrapped(flag):
    assert bool(needs.RING.obstacle(False)) == flag
"""


@pytest.fixture
def suite(directory):
    shutil.copy(ROOT / "pytest.ini", directory)
    shutil.copy(ROOT / ".gitignore", directory)
    (directory / "tests").mkdir()
    (directory / "tests/test_it.py").write_text(TESTS)
    subprocess.run(["git", "init", "-q", directory], check=True)
    os.environ.update(PYTHONPATH=str(ROOT / "tests"), CARGO_TARGET_DIR=str(directory / "target"))

    def run(*words, code):
        done = subprocess.run([sys.executable, "-m", "pytest", "--no-install", *words],
                              cwd=directory, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


def test_a_failure_fails_the_run_and_keeps_its_seed_and_logs(suite, directory):
    said = suite("--seed=4", code=1)
    assert "1 failed, 1 passed, 1 skipped" in said
    assert "--seed 4" in said
    (log,) = directory.glob("target/test-logs/*/*")
    assert log.read_text() == "ready to fail\n"


def test_a_run_that_skips_everything_says_why_and_does_not_pass(suite):
    assert "apt-get install its-package" in suite("--only=lacks-a-package", code=1)
    suite("--only=lacks-a-package", "--resume", code=1)


def test_one_skip_fails_a_run_only_on_request(suite):
    suite("--only=passes,lacks-a-package", "--no-skips", code=1)
    assert "2 skipped" in suite("--only=passes,lacks-a-package", "--resume", code=0)


def test_a_failure_is_reported_although_its_logs_cannot_be_kept(suite, directory):
    (directory / "target").mkdir()
    (directory / "target/test-logs").touch()
    assert "could not be kept" in suite(code=1)


def test_a_failure_in_a_thread_fails_its_test(suite):
    assert "--seed 4" in suite("--only=thread", "--seed=4", code=1)


def test_a_wrapped_test_passes_and_fails_in_its_own_process(suite):
    assert " 1 passed in" in suite("--middle", code=0)
    suite("--only=wrapped-0", code=1)


def test_wrong_options_are_rejected_with_the_remedy(suite):
    assert "no test with 'nothing'; --list" in suite("--only=passes,nothing", code=4)
    assert "there is no /no/such; `" in suite("--binary=/no/such", code=4)


@pytest.mark.parametrize(("markers", "complaint"), [
    ("[]", "is in no tier"),
    ("[pytest.mark.middle, pytest.mark.needs(needs.ROOT_USER)]", "needs root"),
], ids=["none", "root"])
def test_a_test_without_a_fitting_tier_is_rejected(suite, directory, markers, complaint):
    (directory / "tests/test_it.py").write_text(TESTS.replace("pytest.mark.default", markers))
    assert complaint in suite(code=4)


def test_only_a_pass_with_the_same_source_is_resumed(suite, directory):
    suite(code=1)
    assert "1 failed, 2 skipped" in suite("--resume", code=1)

    (directory / "new").touch()
    assert "1 failed, 1 passed" in suite("--resume", code=1)


MORE_TESTS = """
import pytest, time
from pathlib import Path

pytestmark = pytest.mark.default

def test_plain(): pass

def test_loop(size, seed):
    print(f"length {size('TEST_LENGTH', 2, 50)} with seed {seed}.")

@pytest.mark.search
@pytest.mark.parametrize("number", range(3))
def test_slow(number):
    time.sleep(0.7)
"""


def test_a_change_reruns_only_the_tests_that_it_can_affect(suite, directory):
    plain = "import pytest\n{}\n@pytest.mark.default\ndef test_it(): pass\n"
    files = {
        "tests/test_it.py": plain.format(""),
        "tests/test_importing.py": plain.format("import test_it as other"),
        "tests/test_reading.py": plain.format("from reader import PAGE"),
        "tests/reader.py": 'PAGE = "guide.md"\n',
        "guide.md": "",
        "main.rs": "",
    }
    for name, text in files.items():
        (directory / name).write_text(text)

    def rerun_after_change_of(name):
        with (directory / name).open("a") as file:
            file.write("\n")
        return set(re.findall(r"test_(\w+).py::test_it PASSED", suite("--resume", "-v", code=0)))

    assert rerun_after_change_of("main.rs") == {"it", "importing", "reading"}
    assert rerun_after_change_of("guide.md") == {"reading"}
    assert rerun_after_change_of("tests/test_it.py") == {"it", "importing"}
    assert rerun_after_change_of("tests/test_importing.py") == {"importing"}
    assert rerun_after_change_of("main.rs") == {"it", "importing", "reading"}


def test_the_gate_repeats_itself_and_prints_its_time_by_folder(suite, directory):
    (directory / "tests/test_it.py").write_text(MORE_TESTS)
    (directory / "tests/other").mkdir()
    (directory / "tests/other/test_other.py").write_text(MORE_TESTS)

    said = suite("--gate", "-s", code=0)
    assert " 4 passed in" in said
    assert "length 2 with seed 1." in said
    assert re.search(r"min +2 tests  tests/other\n", said)


def test_the_gate_fails_if_the_machine_cannot_run_a_test(suite):
    assert "1 passed, 1 error" in suite("--gate", "--only=passes,lacks-a-package", code=1)


def test_a_search_takes_new_seeds_and_long_sizes(suite, directory):
    (directory / "tests/test_it.py").write_text(MORE_TESTS)
    runs = [suite("--search=5", "-s", code=0) for _ in range(2)]

    assert all(" 4 passed in" in said for said in runs)
    first, second = (re.search(r"length 50 with seed (\d+)", said)[1] for said in runs)
    assert first != second
    assert f"--seed {first}" in runs[0]


def test_a_search_starts_no_test_after_its_time(suite, directory):
    (directory / "tests/test_it.py").write_text(MORE_TESTS)
    said = suite("--search=0.01", "--only=slow", "--no-skips", code=1)
    assert "the search had no time left" in said
    assert "give minutes" in suite("--search=1h", code=4)


def test_no_other_process_gets_a_leased_number():
    kind = f"thing of {os.getpid()}"
    ours = addresses.number(kind, range(2))
    code = f"from kit import addresses\nwhile True: print(addresses.number({kind!r}, range(2)))"
    other = subprocess.run([sys.executable, "-c", code], cwd=ROOT / "tests", capture_output=True,
                           text=True, timeout=60, check=False)
    assert other.stdout == f"{1 - ours}\n"
    assert "is leased" in other.stderr


def test_the_binary_may_be_outside_the_checkout(directory):
    for name in ("highwater", "pytest.ini"):
        (directory / name).touch()
    words = ["--binary", directory / "highwater", "--only", "refusals", "--list"]
    listed = commands.output(ROOT / "scripts/test", *words, limit_s=600)
    assert "tests/node/test_refusals.py::" in listed

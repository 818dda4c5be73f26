"""usage: scripts/test [OPTION...] [PATH or TEST ID...]

Lints and tests Highwater. It installs and builds what the selected tests need, and runs pytest.
A test that this machine cannot run is skipped, and the summary says why.

Without an option it runs the default tier: most Rust tests, and short checks of real processes.

  --middle          the tier that CI adds: lints, simulations, stock clients and more faults
  --gate            all that a release has to pass, with the optimised build; it needs root
  --search MINUTES  new seeds, long kill loops, fuzzing and mutants; no test starts after that time
  --quick           only the tests of the first two tiers that start no broker
  --only NAME,NAME  the folders, files or functions with these names, such as tiering or clippy
  --part K/N        every Nth of the selected tests, from the Kth on
  --resume          leave out the tests that have passed, unless a change since can affect them
  --list            print the tests with their tiers, and end
  --binary PATH     test this highwater instead of building one
  --no-install      skip the tests that lack a system package
  --no-skips        fail if this machine cannot run one of the tests
  --seed N          repeat the random choices of a failed test; only --search picks a new seed

All other options are pytest's: -k WORD selects by name, -n N sets the number of workers, -s shows
the output, and --timeout 0 lifts the time limit. Paths, --only and -k select from all tiers.

These variables make tests longer: TEST_KILLS, TEST_ROUNDS,
TEST_POWER_LOSSES, TEST_SEEDS. A file of tests names its other variables at its top.
"""

import os
import sys

from kit.binary import ROOT
from kit.environments import TESTS


def main() -> None:
    if {"-h", "--help"} & set(sys.argv):
        print(__doc__, end="")
        return

    # pytest would look for its file above the value of --binary, which it takes for a test's path.
    words = [f"--config-file={ROOT / 'pytest.ini'}", *sys.argv[1:]]
    os.execv(TESTS.install(), [TESTS.python, "-m", "suite.preparation", *words])


if __name__ == "__main__":
    main()

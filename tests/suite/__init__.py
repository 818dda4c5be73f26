"""What Highwater adds to pytest.

    __main__    `scripts/test`: its help, and the installation of pytest
    preparation installs and builds what the selected tests need, and then runs them
    plugin      loads the plug-ins below
    selection   tiers, --only and --part
    needs       what a test can need of the machine
    conditions  skips a test whose needs are not met, or gives it a process or the machine to itself
    order       starts the longest tests first
    search      --search: its order and its time budget
    fixtures    the binary under test, the seed, and fresh directories
    logs        keeps the logs of a failed test's servers
    inputs      which files can affect a test
    resuming    --resume
    times       prints the time by folder
"""

"""`scripts/package` installs and starts what it builds."""

import os
import subprocess

import pytest

from deployment import tools
from kit.binary import ROOT
from suite import needs


@pytest.mark.gate
@pytest.mark.needs(needs.ROOT_USER, *tools.IMAGE, *tools.DEBIAN)
def test_the_archive_the_debian_package_and_the_image_start(args, directory):
    # The command empties target/packages, which may hold a release.
    os.environ["CARGO_TARGET_DIR"] = str(directory)
    subprocess.run([ROOT / "scripts/package", "--binary", args.binary], check=True)

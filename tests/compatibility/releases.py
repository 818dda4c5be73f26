"""An earlier release as a need: it is built from its commit.

TEST_OLD_BINARY names a binary to use for the last release instead.
"""

import os
from pathlib import Path

from kit import machine, packages
from kit.binary import ROOT, target_dir
from suite import needs

GIVEN = os.environ.get("TEST_OLD_BINARY")
HOME = target_dir() / "highwater-old"


class Release(needs.Commit):
    @property
    def given(self) -> Path | None:
        return Path(GIVEN).resolve() if GIVEN and self.name == needs.LAST_RELEASE else None

    @property
    def binary(self) -> Path:
        return self.given or HOME / f"highwater-{self.name}"

    def obstacle(self, may_install: bool) -> str | None:
        return None if self.given or self.binary.exists() else super().obstacle(may_install)

    def provide(self) -> None:
        if self.given or self.binary.exists():
            return
        packages.say(f"building {self.name} into {HOME}")
        HOME.mkdir(parents=True, exist_ok=True)
        with machine.directory("source", where=HOME) as source:
            archive = source / "source.tar"
            packages.run(["git", "archive", "--output", archive, self.name], cwd=ROOT)
            # With the commit's times cargo could take what it built of another one for newer.
            packages.run(["tar", "--extract", "--touch", "--file", archive], cwd=source)
            packages.run(
                ["cargo", "build", "--release", "--locked", "--bin", "highwater"],
                cwd=source, env=os.environ | {"CARGO_TARGET_DIR": str(HOME)},
            )
        (HOME / "release" / "highwater").rename(self.binary)


FIRST = Release("0ba8123")
LAST = Release(needs.LAST_RELEASE)

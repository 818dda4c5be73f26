"""The last release as a need: it is built from its commit once, and kept in the user's cache.

Its `quick` build is enough, because no test judges its speed. TEST_OLD_BINARY names a binary to use
instead.
"""

import os
from pathlib import Path

from kit import machine, packages
from kit.binary import ROOT
from suite import needs

GIVEN = os.environ.get("TEST_OLD_BINARY")
HOME = packages.CACHES / "highwater-releases"


class Release(needs.Commit):
    @property
    def binary(self) -> Path:
        return Path(GIVEN).resolve() if GIVEN else HOME / f"highwater-{self.name}"

    def obstacle(self, may_install: bool) -> str | None:
        return None if GIVEN or self.binary.exists() else super().obstacle(may_install)

    def provide(self) -> None:
        if GIVEN or self.binary.exists():
            return

        # Another clone may be building it.
        with packages.locked(f"release-{self.name}"):
            if not self.binary.exists():
                self._build()

    def _build(self) -> None:
        """Only the binary stays. It appears by a rename, so it is never incomplete."""
        packages.say(f"building {self.name} into {HOME}")
        HOME.mkdir(parents=True, exist_ok=True)
        with machine.directory("source", where=HOME) as source:
            archive, target = source / "source.tar", source / "target"
            packages.run(["git", "archive", "--output", archive, self.name], cwd=ROOT)
            packages.run(["tar", "--extract", "--file", archive], cwd=source)

            # A run of mutants must not change the release that it compares with.
            environment = os.environ | {"CARGO_TARGET_DIR": str(target)}
            environment.pop("HIGHWATER_MUTANTS", None)
            packages.run(
                ["cargo", "build", "--profile", "quick", "--locked", "--bin", "highwater"],
                cwd=source, env=environment,
            )
            (target / "quick" / "highwater").rename(self.binary)


LAST = Release(needs.LAST_RELEASE)

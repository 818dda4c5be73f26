"""A throwaway Debian with systemd as a host of a private network."""

import contextlib
import os
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

from kit import commands, machine
from kit.hosts import Hosts
from kit.server import Server
from kit.waiting import until
from packager import debian

LIMIT_S = 120


def _own_cgroups() -> list[Path]:
    """Of this process, in the hierarchies that systemd manages."""
    paths = dict(it.split(":", 2)[1:] for it in Path("/proc/self/cgroup").read_text().splitlines())
    top = Path("/sys/fs/cgroup")
    if (top / "cgroup.controllers").exists():
        return [Path(f"{top}{paths['']}")]
    hybrid = (Path(f"{top}/unified{paths['']}"), Path(f"{top}/systemd{paths['name=systemd']}"))
    return [it for it in hybrid if it.exists()]


@contextlib.contextmanager
def _cgroups(name: str) -> Iterator[list[Path]]:
    """Each systemd needs cgroups of its own."""
    made = [it / f"highwater-{os.getpid()}-{name}" for it in _own_cgroups()]
    for it in made:
        it.mkdir()
    try:
        yield made
    finally:
        for path, _, _ in (one for it in made for one in os.walk(it, topdown=False)):
            with contextlib.suppress(OSError):
                os.rmdir(path)


class SystemdHost(Server):
    NAME = "the Debian system"

    def __init__(self, name: str, root: Path, cgroups: list[Path]) -> None:
        self.name, self.root = name, root

        def enter_cgroups() -> None:
            for it in cgroups:
                (it / "cgroup.procs").write_text("0")

        options = (f"--machine={name}", f"--network-namespace-path=/run/netns/{name}",
                   "--bind-ro=/etc/hosts")
        super().__init__(debian.boot_command(root, *options), before=enter_cgroups,
                         ready=lambda _: self.attempt(self._has_booted, "boot", LIMIT_S, 0.5))

    def _has_booted(self) -> None:
        (self.init,) = machine.children(self.process.pid)
        assert Path(f"/proc/{self.init}/comm").read_text() == "systemd\n"
        self.shell("systemctl is-active multi-user.target")

    def shell(self, script: str) -> str:
        """Runs commands as root, in /root."""
        return commands.output(
            "nsenter", "--all", f"--target={self.init}", "/usr/bin/env", "--ignore-environment",
            "--chdir=/root", "HOME=/root", "PATH=/usr/sbin:/usr/bin", "sh", "-ec", script,
            limit_s=LIMIT_S)

    def kill(self) -> None:
        # The end of systemd ends every process of the system, and then systemd-nspawn.
        for init in machine.children(self.process.pid):
            os.kill(init, signal.SIGKILL)
        until(lambda: not self.is_running(), f"{self.name} ends")
        super().kill()


@contextlib.contextmanager
def booted(name: str, root: Path, hosts: Hosts, package: Path) -> Iterator[SystemdHost]:
    """The package is in /root, and not installed."""
    debian.unpack_system(debian.SUITE, root)
    shutil.copy(package, root / "root")
    hosts.boot(name)
    with _cgroups(name) as cgroups:
        host = SystemdHost(name, root, cgroups)
        try:
            yield host
        except BaseException:
            print(f"-- {name}\n{host.shell('journalctl --unit highwater --lines 12')}")
            raise
        finally:
            host.kill()

"""Hosts with names whose addresses change: network namespaces inside a private one. Needs root.

No packet and no lookup leaves it, and nothing outlives the program.
"""

import itertools
import os
from dataclasses import dataclass
from pathlib import Path

from kit.machine import run

SUBNET = "10.77.0"
MARKER = "IN_PRIVATE_NETWORK"


@dataclass(frozen=True)
class Family:
    """The only IP family of a network. Loopback has both."""

    prefix: str
    bits: int
    # Of `ip address add`.
    flags: tuple[str, ...] = ()

    def address(self, number: int) -> str:
        return f"{self.prefix}{number}"

    @property
    def gateway(self) -> str:
        """The address of the test's own process."""
        return self.address(1)

    def assignment(self, number: int, device: str) -> list[str]:
        """The arguments of `ip` that give a device its address."""
        return ["address", "add", f"{self.address(number)}/{self.bits}", "dev", device, *self.flags]


IPV4 = Family(f"{SUBNET}.", 24)
# An address would be unusable while the kernel looks for a duplicate.
IPV6 = Family("fd77::", 64, ("nodad",))


class Hosts:
    """One for each program. A host's names resolve only while it has an address."""

    def __init__(self, family: Family = IPV4) -> None:
        assert MARKER in os.environ, "this changes /etc/hosts, so the test needs PRIVATE_NETWORK"
        self.family, self.numbers = family, itertools.count(2)
        self.lines: dict[str, str] = {}
        run("mount", "-t", "tmpfs", "none", "/run")
        for name, text in (("hosts", ""), ("nsswitch.conf", "hosts: files\n")):
            Path("/run", name).write_text(text)
            run("mount", "--bind", f"/run/{name}", f"/etc/{name}")
        run("ip", "link", "set", "lo", "up")
        # A bridge would otherwise change its hardware address with its ports.
        run("ip", "link", "add", "lan", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", *family.assignment(1, "lan"))

    def boot(self, name: str, *aliases: str) -> list[str]:
        """Gives a host a new address. Returns the words that run a command on it."""
        self.halt(name)
        number = next(self.numbers)
        run("ip", "netns", "add", name)
        run("ip", "link", "add", f"cable{number}", "up", "master", "lan", "type", "veth",
            "peer", "name", "eth0", "netns", name)
        run("ip", "-n", name, *self.family.assignment(number, "eth0"))
        for device in ("lo", "eth0"):
            run("ip", "-n", name, "link", "set", device, "up")
        self.lines[name] = " ".join((self.family.address(number), name, *aliases))
        self._publish()
        return self.enter(name)

    def enter(self, name: str) -> list[str]:
        """Like `boot`, but a running host keeps its address."""
        return ["nsenter", f"--net=/run/netns/{name}"] if name in self.lines else self.boot(name)

    def halt(self, name: str) -> None:
        if self.lines.pop(name, None):
            run("ip", "netns", "del", name)
            self._publish()

    def _publish(self) -> None:
        # In place and of a fixed length, so that no reader finds it empty.
        with open("/run/hosts", "r+") as file:
            file.write("\n".join(("127.0.0.1 localhost", *self.lines.values())).ljust(4000, "\n"))

"""Runs the image with runc as Docker or a kubelet would, on the hosts of a private network."""

import json
import os
import shutil
import socket
import ssl
import urllib.request
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from deployment import name_server, seccomp
from kit import commands
from kit.hosts import Hosts
from kit.seeded import Node
from packager.image import DATA_DIR, USER


def address_of(host: str) -> str:
    return str(socket.getaddrinfo(host, None)[0][4][0])


def get(host: str, path: str, scheme: str = "HTTP") -> str:
    """Like a kubelet, it uses the pod's address and verifies no certificate."""
    address = address_of(host)
    url = f"{scheme}://{f'[{address}]' if ':' in address else address}:9644{path}"
    tls = ssl._create_unverified_context()
    with urllib.request.urlopen(url, timeout=5, context=tls) as response:
        return response.read().decode()


@dataclass
class Member:
    """What a Compose service or a pod adds to the image. The first name is that of its host."""

    names: list[str]
    variables: dict[str, str] = field(default_factory=dict)
    # Replaces the image's command.
    command: list[str] = field(default_factory=list)
    # By their paths in the container.
    mounts: dict[str, Path] = field(default_factory=dict)
    # Replaces the image's user and group.
    user: int | None = None


class Container(Node):
    NAME = "the container (exit code 159 is a call that seccomp.json lacks)"

    def __init__(self, command: list[Any], name: str) -> None:
        self.name = name
        super().__init__(command, f"{name}:9092")

    def kill(self) -> None:
        commands.run("runc", "delete", "--force", self.name)
        super().kill()

    def run(self, *words: object, **options: Any) -> str:
        return commands.output("runc", "exec", self.name, *words, **options)

    def processes(self) -> int:
        return len(json.loads(commands.output("runc", "ps", "--format=json", self.name)))


class Runtime:
    """`bundle` is the unpacked image."""

    def __init__(self, bundle: Path, hosts: Hosts) -> None:
        self.root, self.hosts = bundle / "rootfs", hosts
        self.process = json.loads((bundle / "config.json").read_text())["process"]
        self.bundles = bundle.parent
        (self.bundles / "resolv.conf").write_text(f"nameserver {hosts.family.gateway}\n")
        name_server.start(hosts)

    def _specification(self, member: Member, profile: Any) -> Any:
        variables = dict(it.split("=", 1) for it in self.process["env"]) | member.variables
        entry_point, *command = self.process["args"]
        binds = {"/etc/resolv.conf": self.bundles / "resolv.conf"} | member.mounts
        network = {"type": "network", "path": f"/run/netns/{member.names[0]}"}
        user = {"uid": member.user, "gid": member.user} if member.user else self.process["user"]
        return {
            "ociVersion": "1.0.2",
            "root": {"path": str(self.root), "readonly": True},
            "process": {
                "args": [entry_point, *(member.command or command)], "cwd": "/",
                "user": user, "capabilities": {}, "noNewPrivileges": True,
                "env": [f"{name}={value}" for name, value in variables.items()],
            },
            "mounts": [
                {"destination": "/proc", "type": "proc", "source": "proc"},
                {"destination": "/dev", "type": "tmpfs", "source": "tmpfs"},
                {"destination": "/sys", "type": "sysfs", "source": "sysfs", "options": ["ro"]},
                {"destination": "/sys/fs/cgroup", "type": "cgroup", "options": ["ro"]},
                *({"destination": to, "source": str(it), "options": ["bind"]}
                  for to, it in binds.items()),
            ],
            "linux": {"namespaces": [network, *({"type": it} for it in ("pid", "mount", "cgroup"))],
                      # The default is the container's name, which other tests use too.
                      "cgroupsPath": f"highwater-{os.getpid()}-{member.names[0]}",
                      "seccomp": profile, "resources": {"memory": {"limit": 1 << 30}}},
        }

    def _command(self, member: Member, profile: Any) -> list[Any]:
        """Every container gets a new address."""
        bundle = self.bundles / f"of-{member.names[0]}"
        bundle.mkdir(exist_ok=True)
        (bundle / "config.json").write_text(json.dumps(self._specification(member, profile)))
        self.hosts.boot(*member.names)
        return ["runc", "run", "--bundle", bundle, member.names[0]]

    def start(self, member: Member, volume: Path, profile: Any) -> Container:
        volume.mkdir(exist_ok=True)
        shutil.chown(volume, member.user or USER, member.user or USER)
        member.mounts[DATA_DIR] = volume
        return Container(self._command(member, profile), member.names[0])

    def unmount(self, member: Member, path: str) -> None:
        """Also removes the mount point, which runc leaves in the root that all containers share."""
        del member.mounts[path]
        (self.root / path.lstrip("/")).rmdir()

    def output(self, member: Member, *words: str) -> str:
        """Runs a container with this command to its end."""
        member = replace(member, command=list(words))
        return commands.output(*self._command(member, seccomp.STRICT_PROFILE))

"""A node in a virtual machine, with its data on ext4 on an md array of virtio drives."""

import json
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit import machine
from kit.connection import Connection
from kit.server import Server
from power_cuts import guest, kernel
from power_cuts.machine import BOOT_SECONDS_MAX, qemu_command

# Without a delay for its safe mode, the array does not mark itself clean between two writes.
INIT = """for disk in {members}; do await_disk; done
MDADM_NO_UDEV=1 mdadm --create /dev/md0 --run --assume-clean --level={level} \\
    --raid-devices={count} {members} || fail "the array could not be made"
echo 0 > /sys/block/md0/md/safe_mode_delay
{make} /dev/md0 || fail "the file system could not be made"
{prepare}
mount -t ext4 /dev/md0 /data || fail "it cannot be mounted"
mkdir /data/highwater
echo "FACT caches=$(cat /sys/block/[mv]d?/queue/write_cache | tr '\\n' ,)"
echo "FACT doctor=$(highwater doctor --json --data-dir /data/highwater)"
highwater serve --data-dir /data/highwater --listen 0.0.0.0:9092 --cores 1 {flags}
echo "FACT exit=$?"
poweroff -f
"""


@dataclass(frozen=True)
class Member:
    file: Path
    has_cache: bool

    def flags(self, name: str) -> list[str]:
        # For a drive without a cache, qemu would otherwise flush the file after each write.
        cache, mode = ("on", "writeback") if self.has_cache else ("off", "unsafe")
        return ["-drive", f"file={self.file},id={name},format=raw,if=none,cache={mode}",
                "-device", f"virtio-blk-pci,drive={name},write-cache={cache}"]


class ArrayNode(Server):
    """It has started once its node serves or has exited. `prepare` runs before the mount."""

    NAME = "the virtual machine"
    READY = re.compile(r"highwater: ready on|^FACT exit=")
    START_S = BOOT_SECONDS_MAX

    def __init__(
        self, binary: Path, directory: Path, level: str, members: Sequence[Member],
        settings: Sequence[str], prepare: str = "",
    ) -> None:
        self.port, ops_port = machine.free_port(), machine.free_port()
        self.operations = f"http://127.0.0.1:{ops_port}"
        names = [f"vd{chr(ord('a') + index)}" for index in range(len(members))]
        script = INIT.format(
            members=" ".join(f"/dev/{it}" for it in names), count=len(members), level=level,
            make=guest.MAKE["ext4"], prepare=prepare,
            flags=" ".join(f"--set {it}" for it in (*settings, "ops_listen=0.0.0.0:9644")),
        )

        linux = kernel.fetch(print)
        archive = guest.base_system(linux, binary, ("ext4", level))
        for program in ("mdadm", "mkfs.ext4", "tune2fs"):
            archive.add_program(guest.tool(program), f"sbin/{program}")
        archive.add("init", (guest.BOOT + script).encode())
        (directory / "initrd").write_bytes(archive.finish())

        forwarded = {self.port: 9092, ops_port: 9644}
        has_kvm = bool(os.environ.get("TEST_KVM"))
        command = qemu_command(linux, directory / "initrd", forwarded, has_kvm, cores=2)
        drives = [flag for name, it in zip(names, members, strict=True) for flag in it.flags(name)]
        super().__init__([*command, "-serial", "stdio", *drives])

    def fact(self, name: str) -> str:
        prefix = f"FACT {name}="
        line: str = self.line(lambda it: it.startswith(prefix), 0, f"print {name}")
        return line.removeprefix(prefix).strip()

    @property
    def doctor(self) -> Any:
        return json.loads(self.fact("doctor"))

    def connect(self, timeout: float) -> Connection:
        return Connection("127.0.0.1", self.port, timeout)

    def __exit__(self, *_: object) -> None:
        self.kill()

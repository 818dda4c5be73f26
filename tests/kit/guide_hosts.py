"""The hosts of the manual's examples: loopback addresses, each with a directory for /etc/highwater.

The current user stands in for that of the service.
"""

import contextlib
import os
import re
import subprocess
from pathlib import Path
from typing import Any

from kit import addresses
from kit.server import Server

NODES = (1, 2, 3)
SMALL = {"HIGHWATER_CORES": "1", "HIGHWATER_IDLE": "sleep", "HIGHWATER_PIN_CORES": "false"}


class GuideHosts(contextlib.ExitStack):
    """A shell that keeps its variables, and the nodes."""

    def __init__(self, binary: Path, path: Path) -> None:
        super().__init__()
        self.binary, self.path = Path(binary).resolve(), path
        self.network = addresses.loopback_subnet()
        self.nodes: dict[int, Any] = {}
        for directory in ("bin", *(f"etc-{it}" for it in NODES)):
            (path / directory).mkdir()
        (path / "bin" / "highwater").symlink_to(self.binary)
        self.variables = {"PATH": f"{path}/bin:{os.environ['PATH']}", "HOME": str(path)}

    def localized(self, text: str, node: int) -> str:
        text = text.replace("0.0.0.0", "n$ID").replace("$ID", str(node))
        text = text.replace("/etc/highwater", f"{self.path}/etc-{node}")
        text = text.replace("-o highwater", f"-o {os.geteuid()}")
        return re.sub(r"\bn(?=\d\b)", self.network, text)

    def shell(self, text: str, node: int = 1) -> str:
        done = subprocess.run(
            ["bash", "-euxc", f"{self.localized(text, node)}\nenv -0 > variables"], cwd=self.path,
            env=self.variables, input="", capture_output=True, text=True, timeout=180, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        pairs = (self.path / "variables").read_text().split("\0")[:-1]
        self.variables = dict(it.split("=", 1) for it in pairs)
        return done.stdout

    def config(self, node: int) -> Path:
        return self.path / f"etc-{node}" / "highwater.toml"

    def configure(self, node: int, text: str) -> None:
        self.config(node).touch()
        lines = (self.config(node).read_text() + self.localized(text, node)).splitlines(True)
        self.config(node).write_text("".join({it.split()[0]: it for it in lines}.values()))

    def start(self, node: int, *words: object) -> None:
        command = [self.binary, *(words or ("serve", "--config", self.config(node)))]
        server = Server(command, SMALL, ready=lambda _: None, before=lambda: os.chdir(self.path))
        self.nodes[node] = self.enter_context(server)

    def wait(self) -> None:
        for server in self.nodes.values():
            server.ready_line = server.ready_line or server.line(Server.READY.search, 90, "start")

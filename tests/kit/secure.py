"""Nodes that run with the files of `highwater security init`."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import commands, logins, machine
from .cluster import SETTINGS, Nodes, Place, host_of, loopback_places
from .connection import Connection
from .highwater import Highwater
from .messages import errors

PASSWORD = "correct horse battery"


class Site:
    """The directory of `security init`. Two more ports follow its own."""

    def __init__(self, binary: Path, directory: Path, nodes: int = 1) -> None:
        self.binary, self.directory, self.port = binary, directory, machine.free_ports(3)
        flags = [f"--node={node}={host_of(node)}" for node in range(1, nodes + 1)]
        self.issue("init", "--no-profile", "--port", self.port, *flags)
        self.authority, self.properties = directory / "ca.pem", directory / "admin.properties"
        lines = (directory / "admin.kcat.conf").read_text().splitlines()
        self.settings = dict(line.split("=", 1) for line in lines)
        self.address, self.tls = f"127.0.0.1:{self.port}", logins.tls_context(self.authority)

    def issue(self, command: str, *words: object) -> None:
        commands.output(self.binary, "security", command, self.directory, *words)

    def certificate(self, user: str) -> Path:
        self.issue("client", user)
        return self.directory / "clients" / f"{user}.pem"

    def tls_properties(self) -> Path:
        """For a listener with TLS and no login."""
        trust = f"ssl.truststore.type=PEM\nssl.truststore.location={self.authority}\n"
        (self.directory / "tls.properties").write_text(f"security.protocol=SSL\n{trust}")
        return self.directory / "tls.properties"

    def admin(self, *words: object, **options: Any) -> str:
        words = (*words, "--command-config", self.properties)
        return str(commands.output(self.binary, *words, **options))

    def create_user(self, user: str) -> None:
        self.admin("user", "create", user, stdin=PASSWORD)

    def allow(self, user: str, operations: str, *resources: str) -> None:
        self.admin("acl", "create", "--user", user, "--operation", operations, *resources)

    def connect(self) -> Connection:
        return logins.connect(self.address, self.tls)

    def log_in(self, user: str = "admin") -> Connection:
        connection = self.connect()
        password = self.settings["sasl.password"] if user == "admin" else PASSWORD
        assert not errors(logins.Scram(connection, user).finish(password)), f"login of {user}"
        return connection

    def listener(self, protocol: str, *more: str, node: int = 1) -> list[str]:
        """The settings of a second listener, on the last port."""
        pairs = (f"address={host_of(node)}:{self.port + 2}", f"protocol={protocol}", *more)
        return [f"listener.SECOND.{pair}" for pair in pairs]


class SecureNode(Highwater):
    def __init__(self, site: Site, sets: Sequence[str] = (), node: int = 1, **options: Any) -> None:
        self.files, host = site.directory / f"node-{node}", host_of(node)
        super().__init__(
            site.binary, options.pop("data_dir", site.directory.parent / str(node)), site.port,
            sets=list(sets), host=host, words=("--config", self.files / "highwater.toml"),
            environment={"HIGHWATER_OPS_LISTEN": f"{host}:0"} | options.pop("environment", {}),
            **options)
        self.port = site.port

    def _command(self) -> list[str]:
        words: list[str] = super()._command()
        at = words.index("--listen")
        return words[:at] + words[at + 2:]


class SecureCluster(Nodes):
    """Three nodes that find each other through seeds. `second` goes to `Site.listener`."""

    def __init__(
        self, binary: Path, directory: Path, sets: Sequence[str] = (), second: Sequence[str] = (),
    ) -> None:
        self.binary, self.site, self.second = binary, Site(binary, directory / "site", 3), second
        self.places = loopback_places(self.site.port)
        seeds = ",".join(place.peer_address for place in self.places)
        self.sets = [*SETTINGS, f"seeds={seeds}", *sets]
        super().__init__(directory, self.places)

    def begin(self, node: int, place: Place, data_dir: Path) -> SecureNode:
        sets = [*self.sets, f"peer_address={place.peer_address}"]
        sets += self.site.listener(*self.second, node=node) if self.second else []
        return SecureNode(self.site, sets, node, data_dir=data_dir)

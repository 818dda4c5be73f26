"""A real OpenID provider: the package oidc-provider. To a browser it is another site."""

import json
import re
from pathlib import Path

from . import machine
from .browser import node_modules
from .server import Server

PROJECT = Path(__file__).resolve().with_name("openid")
# It has to be encoded in a request.
SECRET = "s3 +cret:%&~"


class Provider(Server):
    NAME, READY = "the OpenID provider", re.compile("^listening")

    def __init__(self, directory: Path, console_url: str = "http://127.0.0.1/") -> None:
        node_modules(PROJECT)
        port, self.file = machine.free_ports(), directory / "provider.json"
        self.url, self.secret_file = f"http://127.0.0.9:{port}", directory / "client.secret"
        self.secret_file.write_text(f"{SECRET}\n")
        self.state: dict[str, object] = {}
        self.change(secret=SECRET, seconds=4, groups={})
        self.sets = [f"oauth_keys={self.url}/jwks", f"oauth_issuer={self.url}",
                     "oauth_audience=highwater", "oauth_groups_claim=groups"]
        super().__init__(["node", PROJECT / "provider.js", port, console_url, self.file])

    def change(self, **state: object) -> None:
        self.state |= state
        self.file.with_suffix(".new").write_text(json.dumps(self.state))
        self.file.with_suffix(".new").replace(self.file)

"""A stand-in for a schema registry on loopback, with the routes that serializers use."""

import base64
import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote, urlsplit

from kit.binary import ROOT

SAMPLES = ROOT / "client/schemas/samples"
SCHEMA_NOT_FOUND = 40403


class Handler(BaseHTTPRequestHandler):
    server: "Registry"

    def find(self, body: bytes) -> list[Any]:
        known = self.server.schemas
        match [unquote(it) for it in urlsplit(self.path).path.split("/")[1:]]:
            case ["subjects", subject, *_] if body:
                return [self.server.register(subject, **json.loads(body))]
            case ["subjects", subject, "versions", version]:
                return [it for it in known
                        if it["subject"] == subject and version in ("latest", str(it["version"]))]
            case ["schemas", "ids", number]:
                return [it for it in known if it["id"] == int(number)]
        return []

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        is_allowed = self.headers["Authorization"] == self.server.authorization
        found = self.find(body) if is_allowed else []
        status = 200 if found else 404 if is_allowed else self.server.denial
        has_route = self.path.startswith(("/subjects/", "/schemas/"))
        code = SCHEMA_NOT_FOUND if is_allowed and has_route else status
        self.send_response_only(status)
        self.send_header("Connection", "close")
        self.end_headers()
        document = found[-1] if found else {"error_code": code, "message": ""}
        self.wfile.write(json.dumps(document).encode())

    def do_POST(self) -> None:
        self.do_GET()


class Registry(ThreadingHTTPServer):
    # The status for a wrong login.
    denial = 401

    def __init__(self, tls: ssl.SSLContext | None = None, login: str = "") -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.schemas: list[dict[str, Any]] = []
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.authorization = f"Basic {base64.b64encode(login.encode()).decode()}" if login else None
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def register(self, subject: str, **document: object) -> dict[str, Any]:
        versions = [it for it in self.schemas if it["subject"] == subject]
        for it in versions:
            if it["schema"] == document["schema"]:
                return it
        self.schemas.append(document | {
            "subject": subject, "version": len(versions) + 1, "id": len(self.schemas) + 1})
        return self.schemas[-1]

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

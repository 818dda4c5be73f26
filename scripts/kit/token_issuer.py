"""An OAuth issuer on loopback: GET returns its keys, and POST a token. OpenSSL signs."""

import base64
import json
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

AUDIENCE = "highwater"


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*words: object, stdin: bytes = b"") -> bytes:
    command = ["openssl", *map(str, words)]
    return subprocess.run(command, input=stdin, capture_output=True, check=True).stdout


class Handler(BaseHTTPRequestHandler):
    server: "TokenIssuer"

    def reply(self, document: object) -> None:
        body = json.dumps(document).encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        """A query is the target of a redirect."""
        if target := self.path.partition("?")[2]:
            self.send_response_only(302)
            self.send_header("Location", target)
            self.send_header("Content-Length", "0")
            self.send_header("Connection", "close")
            self.end_headers()
        else:
            self.reply({"keys": self.server.published})

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.reply({"access_token": self.server.token(), "token_type": "Bearer"})


class TokenIssuer(ThreadingHTTPServer):
    def __init__(self, directory: Path, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.key, self.url = directory / "issuer.key", f"http://127.0.0.1:{self.server_port}/"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
            self.url = self.url.replace("http", "https")
        self.published = [self.new_key()]
        self.sets = [
            f"oauth_keys={self.url}", f"oauth_issuer={self.url}", f"oauth_audience={AUDIENCE}"]
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def new_key(self) -> dict[str, str]:
        """Later tokens are signed with it."""
        openssl("genrsa", "-out", self.key, 2048)
        modulus = openssl("rsa", "-in", self.key, "-noout", "-modulus").decode().partition("=")[2]
        self.key_id = modulus[:8]
        return {"kty": "RSA", "kid": self.key_id, "e": "AQAB", "n": encoded(bytes.fromhex(modulus))}

    def token(self, header: dict[str, str] | None = None, **claims: object) -> str:
        header = {"alg": "RS256", "kid": self.key_id} | (header or {})
        usual = {"iss": self.url, "aud": AUDIENCE, "sub": "app", "exp": int(time.time()) + 3600}
        signed = ".".join(encoded(json.dumps(it).encode()) for it in (header, usual | claims))
        signature = openssl("dgst", "-sha256", "-sign", self.key, stdin=signed.encode())
        return f"{signed}.{encoded(signature)}"

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

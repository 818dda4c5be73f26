"""An OAuth issuer on loopback: GET returns its keys, and POST a token. OpenSSL signs."""

import base64
import json
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs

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
        self.send_response_only(503 if self.server.is_down else 200)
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
        elif self.path.endswith("openid-configuration"):
            fields = ("issuer", "authorization_endpoint", "token_endpoint")
            self.reply(dict.fromkeys(fields, self.server.url))
        else:
            self.server.fetches += 1
            self.reply({"keys": self.server.published})

    def do_POST(self) -> None:
        """For single sign-on, the code is the nonce."""
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        with self.server.signing:
            response = {"access_token": self.server.token(), "token_type": "Bearer"}
        if self.server.id_claims:
            claims = self.server.id_claims | {"nonce": form.get("code", [""])[0]}
            response |= {"id_token": self.server.token(None, **claims), "refresh_token": "again"}
        self.reply(response)


class TokenIssuer(ThreadingHTTPServer):
    def __init__(self, directory: Path, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.key, self.url = directory / "issuer.key", f"http://127.0.0.1:{self.server_port}/"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
            self.url = self.url.replace("http", "https")
        self.signing = threading.Lock()
        self.published = [self.new_key()]
        self.fetches = 0
        self.lifetime_s = 3600
        self.is_down = False
        self.id_claims: dict[str, object] = {}
        self.sets = [
            f"oauth_keys={self.url}", f"oauth_issuer={self.url}", f"oauth_audience={AUDIENCE}"]
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def new_key(self) -> dict[str, str]:
        """Later tokens are signed with it."""
        new = self.key.with_suffix(".new")
        openssl("genrsa", "-out", new, 2048)
        modulus = openssl("rsa", "-in", new, "-noout", "-modulus").decode().partition("=")[2]
        with self.signing:
            new.replace(self.key)
            self.key_id = modulus[:8]
        return {"kty": "RSA", "kid": self.key_id, "e": "AQAB", "n": encoded(bytes.fromhex(modulus))}

    def token(self, header: dict[str, str] | None = None, **claims: object) -> str:
        header = {"alg": "RS256", "kid": self.key_id} | (header or {})
        expiry = int(time.time()) + self.lifetime_s
        usual = {"iss": self.url, "aud": AUDIENCE, "sub": "app", "exp": expiry}
        signed = ".".join(encoded(json.dumps(it).encode()) for it in (header, usual | claims))
        signature = openssl("dgst", "-sha256", "-sign", self.key, stdin=signed.encode())
        return f"{signed}.{encoded(signature)}"

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

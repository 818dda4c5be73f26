"""TLS and SASL for a raw connection."""

import base64
import contextlib
import hashlib
import hmac
import secrets
import ssl
from collections.abc import Buffer
from pathlib import Path

from .connection import Connection
from .messages import Message, call


class TlsSocket(ssl.SSLSocket):
    """Keeps the failure of one connection from showing on another.

    Python leaves a failed write in OpenSSL's error queue, which belongs to the thread. The next
    write that has to wait, on any socket, then raises that error again:
    https://github.com/python/cpython/issues/148594
    """

    def send(self, data: Buffer, flags: int = 0) -> int:
        try:
            return super().send(data, flags)
        except ConnectionError:
            # Python has no function that empties the queue, but this call does when it fails.
            with contextlib.suppress(ssl.SSLError):
                ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).set_ciphers("none")
            raise


def tls_context(authority: Path, identity: Path | None = None) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=authority)
    context.sslsocket_class = TlsSocket
    if identity:
        context.load_cert_chain(identity)
    return context


def connect(address: str, context: ssl.SSLContext) -> Connection:
    connection: Connection = Connection.to(address)
    host = address.partition(":")[0]
    connection.socket = context.wrap_socket(connection.socket, server_hostname=host)
    return connection


def authenticate(connection: Connection, message: str) -> Message:
    return call(connection, "SaslAuthenticate", 2, auth_bytes=message)


def begin(connection: Connection, mechanism: str, message: str) -> Message:
    response = call(connection, "SaslHandshake", 1, mechanism=mechanism)
    return response if response["error_code"] else authenticate(connection, message)


def plain(connection: Connection, user: str, password: str) -> Message:
    return begin(connection, "PLAIN", f"\0{user}\0{password}")


def bearer(connection: Connection, token: str) -> Message:
    return begin(connection, "OAUTHBEARER", f"n,,\1auth=Bearer {token}\1\1")


class Scram:
    """Sends the first message of SCRAM-SHA-256."""

    def __init__(self, connection: Connection, user: str) -> None:
        self.connection, self.first = connection, f"n={user},r={secrets.token_hex()}"
        response = begin(connection, "SCRAM-SHA-256", f"n,,{self.first}")
        self.challenge = response["auth_bytes"].decode()
        self.nonce, salt, iterations = (it[2:] for it in self.challenge.split(","))
        self.salt, self.iterations = base64.b64decode(salt), int(iterations)

    def salted(self, password: str) -> bytes:
        return hashlib.pbkdf2_hmac("sha256", password.encode(), self.salt, self.iterations)

    def finish(self, password: str, binding: str = "biws") -> Message:
        key = hmac.digest(self.salted(password), b"Client Key", "sha256")
        final = f"c={binding},r={self.nonce}"
        transcript = f"{self.first},{self.challenge},{final}".encode()
        signature = hmac.digest(hashlib.sha256(key).digest(), transcript, "sha256")
        proof = bytes(one ^ other for one, other in zip(key, signature, strict=True))
        return authenticate(self.connection, f"{final},p={base64.b64encode(proof).decode()}")

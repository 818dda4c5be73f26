"""The TLS sockets of the tests."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from kit import logins, machine
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]

# More than the buffers of a socket hold.
BULK = bytes(16 << 20)


def connected(client, server):
    near, far = socket.socketpair()
    with ThreadPoolExecutor(1) as pool:
        accepted = pool.submit(server.wrap_socket, far, server_side=True)
        return client.wrap_socket(near, server_hostname="localhost"), accepted.result()


def test_a_broken_connection_does_not_fail_the_next_write_of_another(tmp_path):
    key, certificate = tmp_path / "key.pem", tmp_path / "certificate.pem"
    machine.run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=localhost",
                "-addext", "subjectAltName=DNS:localhost", "-keyout", key, "-out", certificate)
    client, server = logins.tls_context(certificate), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(certificate, key)
    (broken, gone), (healthy, unread) = connected(client, server), connected(client, server)

    with broken, healthy, unread:
        gone.close()
        with pytest.raises(ConnectionError):
            broken.sendall(BULK)

        healthy.setblocking(False)
        with pytest.raises(ssl.SSLWantWriteError):
            healthy.sendall(BULK)

"""A user without rights who holds as much of a test's node as it can get."""

import base64
import contextlib
import struct
import threading
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from . import logins
from .connection import Connection
from .messages import SCHEMAS, errors
from .secure import PASSWORD, SecureNode, Site

USER = "greedy"
DEAF_CONNECTIONS, HUGE_REQUESTS = 4, 3
RETRY_S = 0.05
SALTED: dict[bytes, bytes] = {}


class QuickScram(logins.Scram):
    """Hashes the password once for thousands of logins."""

    def salted(self, password: str) -> bytes:
        if self.salt not in SALTED:
            SALTED[self.salt] = super().salted(password)
        return SALTED[self.salt]


def log_in(site: Site) -> Connection | None:
    """On the site's second listener, which is SASL_PLAINTEXT. None if the node has no room."""
    connection = Connection("127.0.0.1", site.port + 2)
    try:
        if not errors(QuickScram(connection, USER).finish(PASSWORD)):
            return connection
    except ConnectionError:
        pass
    connection.close()
    return None


def stall(connection: Connection, size: int = 1_000_000) -> None:
    with contextlib.suppress(ConnectionError):
        connection.socket.sendall(struct.pack(">i", size) + bytes(4000))


def ask_without_reading(connection: Connection) -> None:
    """Until the node stops reading. Each response repeats the names of its request."""
    metadata = SCHEMAS["Metadata"]
    body = metadata.body(1, {"topics": [{"name": f"{at:0240}"} for at in range(60)]})
    connection.socket.settimeout(0.5)
    with contextlib.suppress(OSError):
        while True:
            connection.send(metadata.key, 1, body)


@contextlib.contextmanager
def holding_everything(site: Site, frame_bytes_max: int) -> Iterator[int]:
    """Yields how many connections the user has got. It replaces those that the node closes."""
    site.create_user(USER)
    held: list[Connection] = []
    while connection := log_in(site):
        held.append(connection)
    count = len(held)
    for at, connection in enumerate(held):
        if at < DEAF_CONNECTIONS:
            ask_without_reading(connection)
        elif at < DEAF_CONNECTIONS + HUGE_REQUESTS:
            stall(connection, frame_bytes_max)
        else:
            stall(connection)
    done = threading.Event()

    def replace() -> None:
        while not done.wait(RETRY_S):
            while another := log_in(site):
                stall(another)
                held.append(another)

    with ThreadPoolExecutor() as pool:
        replacing = pool.submit(replace)
        try:
            yield count
        finally:
            done.set()
            replacing.result()
            for connection in held:
                connection.close()


def metric(site: Site, node: SecureNode, name: str, label: str) -> float:
    """The sum over the series of `highwater_NAME` that have a label with this value."""
    login = base64.b64encode(f"admin:{site.settings['sasl.password']}".encode()).decode()
    request = urllib.request.Request(
        f"{node.operations}/metrics", headers={"Authorization": f"Basic {login}"})
    with urllib.request.urlopen(request, context=site.tls, timeout=10) as response:
        lines = response.read().decode().splitlines()
    found = [it for it in lines if it.startswith(f"highwater_{name}{{") and f'"{label}"' in it]
    return sum(float(it.split()[-1]) for it in found)


def used_share(site: Site, node: SecureNode, bound: str) -> float:
    return metric(site, node, "bound_used", bound) / metric(site, node, "bound_limit", bound)

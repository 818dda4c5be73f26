"""SeaweedFS as an S3 store on loopback, with static keys, and a proxy that disturbs it."""

import contextlib
import ctypes
import fcntl
import json
import os
import random
import re
import socket
import socketserver
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from . import machine, packages
from .server import Server
from .waiting import until

VERSION = "4.18"
PROGRAM = packages.TOOLS / f"seaweedfs-{VERSION}" / "bin" / "weed"
KEY_ID, SECRET = "TESTKEYID", "test-secret-of-the-bucket"
CURL = (
    "curl", "--silent", "--show-error", "--fail", "--noproxy", "*", "--user", f"{KEY_ID}:{SECRET}",
    "--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
)
CLONE_NEWNET = 0x40000000
SLOW_DOWN = b"HTTP/1.1 503 Slow Down\r\nContent-Length: 21\r\n\r\n<Code>SlowDown</Code>"


def isolate() -> None:
    """Leaves this thread and its children only a loopback interface."""
    if os.geteuid() != 0:
        raise RuntimeError("a store runs in a network namespace, which needs root")
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    machine.run("ip", "link", "set", "lo", "up")
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"


def key_file(directory: Path) -> Path:
    path = directory / "keys"
    path.write_text(f"AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}\n")
    return path


class Proxy(socketserver.ThreadingTCPServer):
    """Its attributes may change while it runs."""

    daemon_threads, request_queue_size = True, 256
    is_down, delay_s, bytes_per_s = False, 0.0, 0
    # The share of requests that get 503, and of responses that are lost.
    failing = 0.0
    # The next upload whose request line matches this pattern ends before its body.
    cut_upload: bytes | None = None
    free_at = 0.0

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port = port
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client: Any, _: Any) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port)) as to:
            for it in (client, to):
                it.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses = threading.Thread(target=self.respond, args=(to, client), daemon=True)
            responses.start()
            with contextlib.suppress(OSError):
                self.forward(client, to)
            to.shutdown(socket.SHUT_RDWR)
            responses.join()

    def forward(self, client: socket.socket, store: socket.socket) -> None:
        while (data := client.recv(1 << 16)) and not self.is_down:
            if re.match(rb"(GET|PUT|DELETE|HEAD) /", data):
                time.sleep(self.delay_s)
                if random.random() < self.failing:
                    return client.sendall(SLOW_DOWN)
            if self.cut_upload and re.match(self.cut_upload, data):
                self.cut_upload = None
                return store.sendall(b"".join(data.partition(b"\r\n\r\n")[:2]))
            store.sendall(data)
        return None

    def respond(self, store: socket.socket, client: socket.socket) -> None:
        # A pipe moves the bytes without a copy, which would compete with the node for the CPU.
        outlet, inlet = os.pipe()
        with open(outlet, "rb"), open(inlet, "wb"), contextlib.suppress(OSError):
            capacity = fcntl.fcntl(inlet, fcntl.F_SETPIPE_SZ, 1 << 20)
            while size := os.splice(store.fileno(), inlet, capacity):
                if random.random() < self.failing:
                    break
                if self.bytes_per_s:
                    now = time.monotonic()
                    self.free_at = due = max(self.free_at, now - 0.01) + size / self.bytes_per_s
                    time.sleep(max(0, due - now))
                while size:
                    size -= os.splice(outlet, client.fileno(), size)
            client.shutdown(socket.SHUT_RDWR)


class Store:
    """The bucket "tier". The ports are fixed, because the namespace has no other user."""

    PORT = 8333
    URL = f"http://127.0.0.1:{PORT}/tier"

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.key_file = key_file(directory)
        (directory / "s3.json").write_text(json.dumps({"identities": [{
            "name": "test", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}],
            "actions": ["Admin", "Read", "List", "Write"],
        }]}))
        sockets = (f"-{it}.localSocket={directory}/{it}.sock" for it in ("s3", "filer"))
        self.server = Server([
            PROGRAM, "-logtostderr", "server", f"-dir={directory}", "-ip=127.0.0.1", "-s3",
            f"-s3.config={directory}/s3.json", "-master.telemetry=false", "-master.peers=none",
            "-volume.max=64", *sockets,
        ], ready=lambda _: until(self.accepts_objects, "the store serves", 90, 0.2))
        self.proxy = Proxy(self.PORT)

    def accepts_objects(self) -> bool:
        with contextlib.suppress(RuntimeError):
            machine.run(*CURL, "--request", "PUT", self.URL)
        with contextlib.suppress(RuntimeError):
            machine.run(*CURL, "--upload-file", __file__, f"{self.URL}/ready")
            return True
        return False

    def settings(self, is_direct: bool = False) -> list[str]:
        port = self.PORT if is_direct else self.proxy.server_address[1]
        return ["tier_url=s3://tier/site", f"tier_endpoint=http://127.0.0.1:{port}",
                f"tier_credentials=file:{self.key_file}"]

    def keys(self) -> list[str]:
        found: list[str] = []
        while True:
            marker = "".join(found[-1:]).replace("/", "%2F")
            page = machine.run(*CURL, f"{self.URL}?marker={marker}&prefix=site")
            found += re.findall(r"<Key>(.*?)</Key>", page)
            if "<IsTruncated>true" not in page:
                return found


class Directory:
    """A bucket in a directory, for tests that do not need S3."""

    def __init__(self, path: Path) -> None:
        path.mkdir()
        self.path = path

    def settings(self) -> list[str]:
        return [f"tier_url=file://{self.path}"]

    def keys(self) -> list[str]:
        return sorted(str(it) for it in self.path.rglob("*") if it.is_file())


@contextlib.contextmanager
def seaweedfs(directory: Path) -> Iterator[Store]:
    """Start every node after this, in the same thread."""
    packages.conda_install(PROGRAM, f"seaweedfs={VERSION}")
    isolate()
    with PROGRAM.open("rb") as lock:
        # Its parts talk through sockets with fixed names in /tmp, so two stores would swap objects.
        fcntl.flock(lock, fcntl.LOCK_EX)
        store = Store(directory / "store")
        try:
            yield store
        finally:
            store.proxy.shutdown()
            store.server.kill()

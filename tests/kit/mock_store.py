"""An object store in memory, with the XML API of S3 or of Google, behind a link that tests shape.

As under Object Lock, a write to S3 needs a checksum. The store checks no signature.
"""

import base64
import collections
import contextlib
import hashlib
import http.server
import json
import socket
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator
from pathlib import Path

from . import bucket, machine

# A status, and a body or the code of an error.
Response = tuple[int, bytes]
SLOW_DOWN: Response = (503, b"SlowDown")
# The request takes effect, but its connection ends without a response.
LOST: Response = (0, b"")
PAGE_KEYS = 1000


class MockStore(http.server.ThreadingHTTPServer):
    """The bucket "tier". Its attributes may change while it runs."""

    request_queue_size = 256

    def __init__(self, directory: Path, scheme: str) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        # The link is narrow, not long.
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)
        self.scheme = scheme
        self.key_file = bucket.key_file(directory) if scheme == "s3" else account_file(directory)
        self.lock = threading.Lock()
        self.objects: dict[str, bytes] = {}
        # It sees each request first, and may delay it or respond in the store's place.
        self.intercept: Callable[[Request], Response | None] = lambda _: None
        # Of all uploads together. 0 is no limit.
        self.bytes_per_s = 0.0
        self.free_at = 0.0
        self.requests: collections.Counter[str] = collections.Counter()
        self.received_bytes = 0

    def settings(self) -> list[str]:
        return [f"tier_url={self.scheme}://tier/site", f"tier_credentials=file:{self.key_file}",
                f"tier_endpoint=http://127.0.0.1:{self.server_port}"]

    def keys(self) -> list[str]:
        with self.lock:
            return list(self.objects)

    def transfer(self, size: int) -> None:
        now = due = time.monotonic()
        with self.lock:
            self.received_bytes += size
            if self.bytes_per_s:
                self.free_at = due = max(self.free_at, now - 0.01) + size / self.bytes_per_s
        if due > now:
            time.sleep(due - now)


class Request(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: MockStore

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def serve(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        self.query = dict(urllib.parse.parse_qsl(url.query))
        self.kind = "list" if "list-type" in self.query else self.command.lower()
        path = urllib.parse.unquote(url.path).removeprefix("/tier").removeprefix("/")
        self.key = self.query.get("prefix", path)
        self.response_headers = {"ETag": '"1"', "Last-Modified": self.date_time_string()}
        self.body = self.read_body()

        forced = self.server.intercept(self)
        with self.server.lock:
            self.server.requests[self.kind] += 1
            status, body = forced if forced and forced != LOST else getattr(self, self.kind)()
        if forced == LOST:
            raise ConnectionResetError

        body = b"<Error><Code>%s</Code></Error>" % body if status >= 300 else body
        self.send_response_only(status)
        for header in (*self.response_headers.items(), ("Content-Length", str(len(body)))):
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_DELETE = serve

    def read_body(self) -> bytes:
        parts, left = [], int(self.headers.get("Content-Length", 0))
        self.digest = hashlib.sha256()
        while left:
            parts.append(self.rfile.read(min(left, 1 << 16)))
            if not parts[-1]:
                raise ConnectionResetError
            self.digest.update(parts[-1])
            self.server.transfer(len(parts[-1]))
            left -= len(parts[-1])
        return b"".join(parts)

    def put(self) -> Response:
        if self.server.scheme == "gs":
            if not self.headers.get("Authorization", "").startswith("Bearer ey"):
                return 401, b"AuthenticationRequired"
            is_conditional = self.headers["x-goog-if-generation-match"] == "0"
        else:
            checksum = base64.b64encode(self.digest.digest()).decode()
            if self.headers["x-amz-checksum-sha256"] != checksum:
                return 400, b"InvalidRequest"
            is_conditional = self.headers["If-None-Match"] == "*"

        if is_conditional and self.key in self.server.objects:
            return 412, b"PreconditionFailed"
        self.server.objects[self.key] = self.body
        return 200, b""

    def get(self) -> Response:
        content = self.server.objects.get(self.key)
        if content is None:
            return 404, b"NoSuchKey"
        if not self.headers["Range"]:
            return 200, content

        first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
        last = min(last, len(content) - 1)
        self.response_headers["Content-Range"] = f"bytes {first}-{last}/{len(content)}"
        return (206, content[first:last + 1]) if first <= last else (416, b"InvalidRange")

    def delete(self) -> Response:
        if self.server.objects.pop(self.key, None) is None and self.server.scheme == "gs":
            return 404, b"NoSuchKey"
        return 204, b""

    def list(self) -> Response:
        store = self.server
        after = max(self.query.get(name, "") for name in ("start-after", "continuation-token"))
        keys = sorted(key for key in store.objects if key.startswith(self.key) and key > after)
        count = int(self.query.get("max-keys", PAGE_KEYS))

        text = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(store.objects[key])}</Size>"
            "<LastModified>2027-01-01T00:00:00Z</LastModified></Contents>" for key in keys[:count]
        )
        if len(keys) > count:
            text += f"<NextContinuationToken>{keys[count - 1]}</NextContinuationToken>"
        return 200, f"<ListBucketResult>{text}</ListBucketResult>".encode()


class RoundTrips:
    """An `intercept` that delays each read, and counts the longest series of them."""

    def __init__(self, delay_s: float) -> None:
        self.delay_s, self.count = delay_s, 0

    def __call__(self, request: Request) -> None:
        if request.kind == "get":
            earlier = self.count
            time.sleep(self.delay_s)
            with request.server.lock:
                self.count = max(self.count, earlier + 1)


def account_file(directory: Path) -> Path:
    """The key of a Google service account. A node signs its own tokens with it."""
    key = machine.run("openssl", "genpkey", "-quiet", "-algorithm", "RSA")
    path = directory / "account.json"
    path.write_text(json.dumps({
        "private_key": key, "private_key_id": "1", "client_email": "test@example.invalid",
    }))
    return path


@contextlib.contextmanager
def mock_store(directory: Path, scheme: str = "s3") -> Iterator[MockStore]:
    """Start every node after this, in the same thread."""
    bucket.isolate()
    with MockStore(directory, scheme) as store:
        threading.Thread(target=store.serve_forever, daemon=True).start()
        try:
            yield store
        finally:
            store.shutdown()

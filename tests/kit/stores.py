"""MinIO and Azurite on loopback, with static keys and without telemetry.

Start every node after the store, in the same thread. The ports are fixed, because the network
namespace has no other user.
"""

import base64
import contextlib
import email.utils
import hashlib
import hmac
import http.client
import json
import re
from collections.abc import Iterator
from pathlib import Path

from . import bucket, machine, packages
from .server import Server

MINIO_VERSION, AZURITE_VERSION = "2025.01.20", "3.35.0"
MINIO = packages.TOOLS / f"minio-{MINIO_VERSION}" / "bin" / "minio"
AZURITE = packages.TOOLS / f"azurite-{AZURITE_VERSION}"
OBJECT_LOCK = (
    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>"
    "<DefaultRetention><Mode>COMPLIANCE</Mode><Years>7</Years></DefaultRetention>"
    "</Rule></ObjectLockConfiguration>"
)


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


class Minio:
    """The bucket "tier". A regulated one has HTTPS, Object Lock, a KMS key and a storage class."""

    def __init__(self, directory: Path, is_regulated: bool) -> None:
        self.is_regulated = is_regulated
        self.endpoint = f"{'https' if is_regulated else 'http'}://127.0.0.1:9000"
        self.key_file = bucket.key_file(directory)
        self.certificate = directory / "certs" / "public.crt"
        self.certificate.parent.mkdir()
        if is_regulated:
            machine.run(
                "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=store",
                "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE",
                "-out", self.certificate, "-keyout", self.certificate.with_name("private.key"),
            )

        self.server = Server(
            [MINIO, "server", directory / "minio", "--address=127.0.0.1:9000",
             f"--certs-dir={self.certificate.parent}"],
            {"MINIO_ROOT_USER": bucket.KEY_ID, "MINIO_ROOT_PASSWORD": bucket.SECRET,
             "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off",
             "MINIO_KMS_SECRET_KEY": f"records:{encoded(bytes(32))}", "HOME": str(directory)},
            ready=self.create_bucket,
        )

    def request(self, path: str, *words: str) -> str:
        trust = ["--cacert", self.certificate] if self.is_regulated else []
        try:
            return str(machine.run(*bucket.CURL, *trust, *words, f"{self.endpoint}/tier{path}"))
        except RuntimeError as error:
            raise OSError(error) from None

    def create_bucket(self, server: Server) -> None:
        lock = f"-Hx-amz-bucket-object-lock-enabled: {json.dumps(self.is_regulated)}"
        server.attempt(lambda: self.request("", "-XPUT", lock), "create a bucket", 90, 0.3)
        if self.is_regulated:
            digest = encoded(hashlib.md5(OBJECT_LOCK.encode()).digest())
            self.request("?object-lock=", "-XPUT", f"-HContent-MD5: {digest}",
                         "-HContent-Type: text/xml", "-d", OBJECT_LOCK)

    def settings(self) -> list[str]:
        more = [f"tier_ca_file={self.certificate}", "tier_kms_key=records",
                "tier_storage_class=REDUCED_REDUNDANCY"]
        return ["tier_url=s3://tier/site", f"tier_endpoint={self.endpoint}",
                f"tier_credentials=file:{self.key_file}", *(more if self.is_regulated else [])]

    def keys(self) -> list[str]:
        """The first thousand."""
        return re.findall(r"<Key>(.*?)</Key>", self.request(""))


class Azurite:
    """The container "tier" in Microsoft's emulator."""

    ACCOUNT, KEY, PORT = "tests", bucket.SECRET.encode(), 10000

    def __init__(self, directory: Path) -> None:
        self.key_file = directory / "keys"
        self.key_file.write_text(f"AZURE_STORAGE_KEY={encoded(self.KEY)}\n")
        self.server = Server(
            [AZURITE / "node_modules/.bin/azurite-blob", "--blobHost", "127.0.0.1", "--silent",
             "--inMemoryPersistence", "--disableTelemetry"],
            {"AZURITE_ACCOUNTS": f"{self.ACCOUNT}:{encoded(self.KEY)}"},
            ready=lambda it: it.attempt(lambda: self.request("PUT"), "create a container", 90, 0.3),
        )

    def request(self, method: str, **query: str) -> str:
        pairs = sorted({**query, "restype": "container"}.items())
        path = f"/{self.ACCOUNT}/tier"
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        # Eleven standard headers are absent.
        signed = [method, *11 * [""], *map(":".join, headers.items()), f"/{self.ACCOUNT}{path}",
                  *map(":".join, pairs)]
        signature = hmac.digest(self.KEY, "\n".join(signed).encode(), "sha256")
        headers["Authorization"] = f"SharedKey {self.ACCOUNT}:{encoded(signature)}"

        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.PORT)) as link:
            link.request(method, f"{path}?{'&'.join(map('='.join, pairs))}", headers=headers)
            response = link.getresponse()
            text = response.read().decode()
        assert response.status < 300, text
        return text

    def settings(self) -> list[str]:
        return ["tier_url=az://tier/site", f"tier_credentials=file:{self.key_file}",
                f"tier_endpoint=http://127.0.0.1:{self.PORT}/{self.ACCOUNT}",
                "tier_storage_class=Cool"]

    def keys(self) -> list[str]:
        """The first five thousand."""
        return re.findall(r"<Name>(.*?)</Name>", self.request("GET", comp="list"))


@contextlib.contextmanager
def minio(directory: Path, is_regulated: bool = False) -> Iterator[Minio]:
    packages.conda_install(MINIO, f"minio-server={MINIO_VERSION}")
    bucket.isolate()
    store = Minio(directory, is_regulated)
    with store.server:
        yield store
        store.server.kill()


@contextlib.contextmanager
def azurite(directory: Path) -> Iterator[Azurite]:
    install = ["npm", "install", "--ignore-scripts", "--no-audit", "--prefix", AZURITE,
               f"azurite@{AZURITE_VERSION}"]
    packages.stamped("azurite", AZURITE_VERSION, lambda: packages.run(install))
    bucket.isolate()
    store = Azurite(directory)
    with store.server:
        yield store
        store.server.kill()

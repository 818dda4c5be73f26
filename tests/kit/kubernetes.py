"""Kubernetes without machines: etcd, the API server and the controllers, in a private network."""

import contextlib
import json
import secrets
import ssl
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit import commands, packages
from kit.hosts import IPV4, IPV6, Family
from kit.server import Server
from kit.token_issuer import openssl

PORT, NAMESPACE = 6443, "streaming"
URL = f"https://127.0.0.1:{PORT}"
SERVICE_RANGES = {IPV4: "10.78.0.0/24", IPV6: "fd78::/112"}
CORE = f"api/v1/namespaces/{NAMESPACE}"
CONTROLLERS = ("statefulset,deployment,replicaset,job,serviceaccount,disruption,garbagecollector,"
               "pvc-protection")


@dataclass(frozen=True)
class Distribution:
    """A version of Kubernetes, and the version of Helm that is used with it."""

    version: str
    helm_version: str
    feature_gates: str = ""

    def program(self, name: str) -> Path:
        return packages.TOOLS / f"kubernetes-{self.version}" / "bin" / name

    def install(self) -> None:
        packages.conda_install(
            self.program("helm"), f"kubernetes-server={self.version}",
            f"kubernetes-client={self.version}", "etcd", f"kubernetes-helm={self.helm_version}")


NEWEST = Distribution("1.34.3", "4.2.0", "PodTopologyLabelsAdmission=true")
# Of the versions that the chart allows, this is the oldest that conda-forge has.
OLDEST = Distribution("1.29.4", "3.19.0")
HELM = NEWEST.program("helm")


class Api:
    def __init__(self, directory: Path, distribution: Distribution) -> None:
        self.distribution, self.certificate = distribution, directory / "apiserver.crt"
        self.token, self.file = secrets.token_hex(), directory / "kubeconfig"
        self.tls = ssl._create_unverified_context()
        entries = {
            "cluster": {"server": URL, "insecure-skip-tls-verify": True},
            "user": {"token": self.token},
            "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE},
        }
        lists = {f"{kind}s": [{"name": "test", kind: it}] for kind, it in entries.items()}
        self.file.write_text(json.dumps({"current-context": "test", **lists}))

    def __call__(self, method: str, path: str, **body: object) -> Any:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(f"{URL}/{path}", data, headers, method=method)
        with urllib.request.urlopen(request, timeout=60, context=self.tls) as response:
            return json.load(response)

    def named(self, path: str) -> dict[str, Any]:
        return {it["metadata"]["name"]: it for it in self("GET", path)["items"]}

    def helm(self, *words: object, code: int = 0) -> str:
        helm = self.distribution.program("helm")
        return commands.output(helm, "--kubeconfig", self.file, *words, code=code, limit_s=400)

    def kubectl(self, *words: object, stdin: str = "") -> str:
        kubectl = self.distribution.program("kubectl")
        cache = f"--cache-dir={self.file.with_name('kubectl-cache')}"
        return str(commands.output(kubectl, "--kubeconfig", self.file, cache, *words, stdin=stdin))

    def define(self, group: str, kind: str) -> None:
        """A custom resource that accepts any content."""
        schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        version = {"name": "v1", "served": True, "storage": True,
                   "schema": {"openAPIV3Schema": schema}}
        names = {"kind": kind, "plural": f"{kind.lower()}s"}
        self("POST", "apis/apiextensions.k8s.io/v1/customresourcedefinitions",
             metadata={"name": f"{names['plural']}.{group}"},
             spec={"group": group, "scope": "Namespaced", "names": names, "versions": [version]})


@contextlib.contextmanager
def control_plane(
    directory: Path, distribution: Distribution, family: Family = IPV4
) -> Iterator[Api]:
    """Its namespace enforces the Restricted pod security standard."""
    api = Api(directory, distribution)
    key, tokens = directory / "accounts.key", directory / "tokens"
    openssl("genrsa", "-out", key, 2048)
    tokens.write_text(f"{api.token},test,test,system:masters\n")
    with contextlib.ExitStack() as stack:
        def start(program: str, *flags: str) -> Server:
            server = Server([distribution.program(program), *flags], ready=lambda _: None)
            stack.callback(server.kill)
            return server

        start("etcd", f"--data-dir={directory}/etcd", "--listen-peer-urls=http://127.0.0.1:2380",
              "--listen-client-urls=http://127.0.0.1:2379",
              "--advertise-client-urls=http://127.0.0.1:2379")
        server = start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={directory}",
            f"--advertise-address={family.gateway}", f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={URL}",
            f"--service-cluster-ip-range={SERVICE_RANGES[family]}",
            "--authorization-mode=RBAC", f"--feature-gates={distribution.feature_gates}")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        server.attempt(lambda: api("POST", "api/v1/namespaces",
                                   metadata={"name": NAMESPACE, "labels": labels}), "serve")
        start("kube-controller-manager", f"--kubeconfig={api.file}", "--leader-elect=false",
              "--secure-port=0", f"--controllers={CONTROLLERS}").attempt(
                  lambda: api("GET", f"{CORE}/serviceaccounts/default"), "control")
        yield api

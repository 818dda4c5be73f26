"""Kubernetes without machines: etcd, the API server and the controllers, in a private network."""

import contextlib
import json
import secrets
import ssl
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from kit import commands, packages
from kit.hosts import SUBNET
from kit.server import Server
from kit.token_issuer import openssl

PROGRAMS = packages.TOOLS / "kubernetes-1.34.3" / "bin"
HELM = PROGRAMS / "helm"
URL, NAMESPACE = "https://127.0.0.1:6443", "streaming"
CORE = f"api/v1/namespaces/{NAMESPACE}"
CONTROLLERS = "statefulset,job,serviceaccount,disruption,garbagecollector,pvc-protection"


def install() -> None:
    packages.conda_install(HELM, "kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "etcd",
                           "kubernetes-helm=4.2.0")


class Api:
    def __init__(self, directory: Path) -> None:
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
        return commands.output(HELM, "--kubeconfig", self.file, *words, code=code, limit_s=400)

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
def control_plane(directory: Path) -> Iterator[Api]:
    """Its namespace enforces the Restricted pod security standard."""
    api, key, tokens = Api(directory), directory / "accounts.key", directory / "tokens"
    openssl("genrsa", "-out", key, 2048)
    tokens.write_text(f"{api.token},test,test,system:masters\n")
    with contextlib.ExitStack() as stack:
        def start(program: str, *flags: str) -> Server:
            server = Server([PROGRAMS / program, *flags], ready=lambda _: None)
            stack.callback(server.kill)
            return server

        start("etcd", f"--data-dir={directory}/etcd", "--listen-peer-urls=http://127.0.0.1:2380",
              "--listen-client-urls=http://127.0.0.1:2379",
              "--advertise-client-urls=http://127.0.0.1:2379")
        server = start(
            "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={directory}",
            f"--advertise-address={SUBNET}.1", f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
            f"--service-account-issuer={URL}", "--service-cluster-ip-range=10.78.0.0/24",
            "--feature-gates=PodTopologyLabelsAdmission=true")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        server.attempt(lambda: api("POST", "api/v1/namespaces",
                                   metadata={"name": NAMESPACE, "labels": labels}), "serve")
        start("kube-controller-manager", f"--kubeconfig={api.file}", "--leader-elect=false",
              "--secure-port=0", f"--controllers={CONTROLLERS}").attempt(
                  lambda: api("GET", f"{CORE}/serviceaccounts/default"), "control")
        yield api

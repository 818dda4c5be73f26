"""Installs the Helm chart on a Kubernetes API server, and runs its pods with runc. Needs root.

docs/kubernetes.md says what stands in for the rest of Kubernetes.
"""

import base64
import contextlib
import json
import os
import re
import threading
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import confluent_kafka
import pytest

from deployment import secure_use, tools
from deployment.kubelet import DOMAIN, ZONES, Kubelet, secret
from deployment.runtime import Runtime, get
from kit import commands, kubernetes, packages
from kit.binary import ROOT
from kit.kubernetes import CORE, HELM, NAMESPACE, Api
from kit.token_issuer import openssl
from kit.waiting import until
from packager import CHART, image
from suite import needs

# Each cluster has a control plane of its own, so one worker takes them in turn.
pytestmark = [
    pytest.mark.full, pytest.mark.needs(tools.KUBERNETES), pytest.mark.xdist_group("chart"),
]
runs_pods = pytest.mark.needs(*tools.HOSTS, *tools.IMAGE, needs.OPENSSL)

SECURE = f"security.enabled=true,external.enabled=true,external.domain={DOMAIN}"
MANAGED = (f"{SECURE},security.certManager.enabled=true,monitoring.enabled=true,"
           "monitoring.loginSecret=scraper")
QUICK = "minReadySeconds=3,config.balancer_delay_ms=500,config.offsets_topic_partitions=3"
STRICT = "seccompProfile.type=Localhost,seccompProfile.localhostProfile=seccomp.json"
PODS = [f"highwater-{index}" for index in range(3)]
OUTSIDE = ",".join(f"{pod}.{DOMAIN}:9095" for pod in PODS)


class Release:
    def __init__(self, binary: Path, kubelet: Kubelet) -> None:
        self.binary, self.kubelet, self.api = binary, kubelet, kubelet.api
        self.chart = image.pack_chart(kubelet.directory)
        self.secure = kubelet.directory / "secure"

    def apply(self, values: str, code: int = 0) -> str:
        return self.api.helm("upgrade", "--install", "highwater", self.chart, "--reuse-values",
                             f"--set={QUICK},{values}", "--timeout=3m", code=code)

    def settle(self, replicas: int) -> None:
        def is_settled() -> bool:
            it = self.api("GET", f"apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/highwater")
            counts = ("replicas", "availableReplicas", "updatedReplicas")
            return (it["status"].get("observedGeneration") == it["metadata"]["generation"]
                    and all(it["status"].get(count) == replicas for count in counts))
        until(is_settled, f"{replicas} current pods are ready", 150, 0.5)

    def admin(self, *words: object) -> str:
        flag = (f"--command-config={self.secure}/admin.kcat.conf" if self.secure.exists()
                else "--bootstrap-server=highwater-0")
        return commands.output(self.binary, *words, flag, limit_s=180)

    def racks(self) -> dict[int, str]:
        brokers = json.loads(self.admin("cluster", "describe", "--json"))["brokers"]
        return {it["id"]: it["rack"] for it in brokers}

    def follow_manual(self, words: str) -> None:
        """Runs the block of docs/kubernetes.md that has these words."""
        blocks = re.findall(r"(?s)```sh\n(.*?)```", (ROOT / "docs/kubernetes.md").read_text())
        (block,) = (it for it in blocks if words in it)
        packages.run(
            ["bash", "-ec", f'highwater() {{ "$0" "$@"; }}\n{block}', self.binary],
            cwd=self.kubelet.directory,
            env={"KUBECONFIG": self.api.file, "PATH": f"{HELM.parent}:{os.environ['PATH']}"})

    def use(self) -> None:
        self.settle(3)
        secure_use.use(self.admin, PODS, self.secure, "localhost", secure_use.PORTS | {9095})


@pytest.fixture(name="it")
def release(args: Namespace, runtime: Runtime, directory: Path) -> Iterator[Release]:
    with (kubernetes.control_plane(directory) as api,
          Kubelet(api, runtime, directory) as kubelet):
        yield Release(args.binary, kubelet)
        nodes = (it for it in kubelet.started if re.fullmatch(r"highwater-\d", it.name))
        assert not any(it.process.poll() for it in nodes), "a node has failed"


@contextlib.contextmanager
def producing(it: Release) -> Iterator[None]:
    """librdkafka sends from outside. No send may fail, and each record is stored once."""
    it.admin("topic", "create", "load", "--partitions=8")
    lines = (it.secure / "admin.kcat.conf").read_text().split()
    producer = confluent_kafka.Producer({
        **dict(line.split("=", 1) for line in lines), "bootstrap.servers": OUTSIDE,
        "enable.idempotence": True, "log_level": 0})
    errors: list[Any] = []
    seconds: list[float] = []
    ended = threading.Event()

    def note(error: Any, message: Any) -> None:
        errors.extend(filter(None, [error]))
        seconds.append(message.latency())

    def send() -> None:
        number = 0
        while not ended.wait(0.005):
            producer.produce("load", str(number), partition=number % 8, on_delivery=note)
            producer.poll(0)
            number += 1

    sender = threading.Thread(target=send)
    sender.start()
    try:
        yield
        assert sender.is_alive(), "the producer has ended"
    finally:
        ended.set()
        sender.join()
    assert not producer.flush(120) and not errors, errors[:3]
    stored = it.admin("consume", "load", "--offset=:end").split()
    assert sorted(map(int, stored)) == list(range(len(seconds)))
    print(f"    {len(seconds)} sends, none failed; the slowest took {max(seconds):.1f} s")


def test_wrong_values_are_rejected() -> None:
    for values in ("replicas=1", "racks.fromZones=true", SECURE, MANAGED):
        packages.run([HELM, "lint", "--strict", CHART, "--set", values])
    for values, words in {
        "replica=4": "replica", "replicas=2": "no failure", "security.enabled=yes": "boolean",
        f"{SECURE},security.enabled=false": "need security", f"{SECURE},external.domain=": "domain",
        f"{MANAGED},monitoring.loginSecret=": "loginSecret", "config.node_id=1": "itself",
        f"{SECURE},replicas=13": "replicasMax", "storage.size=100": "size",
    }.items():
        assert words in commands.output(HELM, "template", CHART, "--set", values, code=1), values
    rendered = commands.output(HELM, "template", CHART, "--set-json=config.journal_bytes=67108864")
    assert "--set=journal_bytes=67108864" in rendered


@runs_pods
def test_a_secure_cluster_grows_shrinks_and_rolls(it: Release) -> None:
    it.follow_manual("security init")
    it.apply(f"{SECURE},racks.fromZones=true")
    it.use()
    with producing(it):
        it.follow_manual("security node")
        it.apply("replicas=4")
        it.settle(4)
        it.admin("cluster", "balancer", "--wait")
        assert it.racks() == dict(enumerate(ZONES, 1)) and len(it.kubelet.started) == 4
        assert "load" in it.admin("cluster", "drain", 4, "--dry-run")
        it.admin("topic", "create", "wide", "--replication-factor=4")
        assert "highwater-drain" in it.apply("replicas=3", code=1)
        it.settle(4)
        it.admin("topic", "delete", "wide", "--yes")
        it.apply("replicas=3")
        assert list(it.racks()) == [1, 2, 3]
        it.apply(f"config.num_partitions=7,{STRICT}")
        it.settle(3)
        assert [pod.name for pod in it.kubelet.started[-3:]] == PODS[::-1]
        assert "7" in it.admin("topic", "create", "seven")
        assert "delete it first" in it.apply("replicas=4", code=1)
        it.api("DELETE", f"{CORE}/persistentvolumeclaims/data-highwater-3")
        until(lambda: len(it.api.named(f"{CORE}/persistentvolumeclaims")) == 3, "it is gone")
        it.apply("replicas=4")
        it.settle(4)
        it.api.helm("rollback", "highwater", "--timeout=3m")
        secure_use.wait_until_healthy(it.admin)
    assert "cannot change" in it.apply("security.enabled=false,external.enabled=false", code=1)


def issue_certificates(api: Api, directory: Path) -> None:
    """Stands in for cert-manager."""
    group = f"apis/cert-manager.io/v1/namespaces/{NAMESPACE}"
    issuers = api.named(f"{group}/issuers")
    wanted = (it["spec"] for it in api.named(f"{group}/certificates").values())
    for it in sorted(wanted, key=lambda it: "isCA" not in it):
        file = authority = directory / it["secretName"]
        names = "".join(f"/O={name}" for name in it.get("subject", {}).get("organizations", []))
        words: list[object] = ["-subj", f"{names}/CN={it['commonName']}"]
        if signer := issuers[it["issuerRef"]["name"]]["spec"].get("ca"):
            authority = directory / signer["secretName"]
            usages = (one.replace(" auth", "Auth") for one in it["usages"] if " auth" in one)
            words += ["-CA", authority, "-CAkey", f"{authority}.key",
                      "-addext", "basicConstraints=CA:FALSE",
                      "-addext", f"subjectAltName=DNS:{',DNS:'.join(it['dnsNames'])}",
                      "-addext", f"extendedKeyUsage={','.join(usages)}"]
        key = file.with_suffix(".key")
        openssl("ecparam", "-genkey", "-name", "prime256v1", "-noout", "-out", key)
        openssl("req", "-x509", "-key", key, "-out", file, *words)
        files = {"tls.crt": file, "tls.key": key, "ca.crt": authority}
        api("POST", f"{CORE}/secrets", metadata={"name": file.name},
            stringData={name: path.read_text() for name, path in files.items()})


@runs_pods
def test_certificates_and_monitoring_come_from_operators(it: Release, directory: Path) -> None:
    for kind in ("Issuer", "Certificate"):
        it.api.define("cert-manager.io", kind)
    for kind in ("ServiceMonitor", "PrometheusRule"):
        it.api.define("monitoring.coreos.com", kind)
    group = f"apis/monitoring.coreos.com/v1/namespaces/{NAMESPACE}"
    it.apply(MANAGED)
    issue_certificates(it.api, directory)
    (endpoint,) = it.api("GET", f"{group}/servicemonitors/highwater")["spec"]["endpoints"]
    trusted, authority = endpoint["tlsConfig"]["ca"]["secret"], it.secure / "ca.pem"
    password = secret(it.api, "highwater-admin")["sasl.password"]
    it.secure.mkdir()
    authority.write_text(secret(it.api, trusted["name"])[trusted["key"]])
    (it.secure / "admin.kcat.conf").write_text(
        f"bootstrap.servers={OUTSIDE}\nsecurity.protocol=SASL_SSL\nsasl.username=admin\n"
        f"sasl.mechanism=SCRAM-SHA-256\nsasl.password={password}\nssl.ca.location={authority}")
    it.use()
    scraper = secure_use.Browser(PODS[2], endpoint["tlsConfig"]["serverName"], authority)
    login = base64.b64encode(f"admin:{password}".encode()).decode()
    scraper.headers["Authorization"] = f"Basic {login}"
    assert "highwater_records_in_total" in scraper.get("/metrics")
    assert it.api("GET", f"{group}/prometheusrules/highwater")["spec"]["groups"][0]["rules"]
    dashboard = it.api("GET", f"{CORE}/configmaps/highwater-dashboard")["data"]
    assert json.loads(dashboard["highwater.json"])["panels"]
    it.apply("monitoring.interval=30s")
    assert secret(it.api, "highwater-admin")["sasl.password"] == password
    it.api.helm("rollback", "highwater", "--timeout=3m")


@runs_pods
def test_an_open_cluster_survives_a_reinstall_and_a_new_volume(it: Release) -> None:
    for replicas in (1, 3):
        for is_first in (True, False):
            it.apply(f"replicas={replicas}")
            it.settle(replicas)
            if is_first:
                it.admin("topic", "create", "t")
                it.admin("produce", "t", "--message=kept")
            assert it.admin("consume", "t", "--offset=:end") == "kept\n"
            assert "<title>Highwater" in get(PODS[0], "/")
            it.api.helm("uninstall", "highwater")
            until(lambda: not it.api.named(f"{CORE}/pods"), "the pods have ended", 90)
            # The cluster starts without the standalone node's volume, and loses one later.
            if is_first == (replicas == 3):
                claims = f"{CORE}/persistentvolumeclaims"
                it.api("DELETE", f"{claims}/data-highwater-0")
                until(lambda claims=claims: "data-highwater-0" not in it.api.named(claims),
                      "the claim is gone")

"""Installs the Helm chart on a Kubernetes API server, and runs its pods with runc. Needs root.

docs/kubernetes.md says what stands in for the rest of Kubernetes.
"""

import base64
import json
from pathlib import Path

import pytest

from deployment import secure_use, tools
from deployment.kubelet import ZONES, secret
from deployment.release import MANAGED, OUTSIDE, PODS, QUICK, SECURE, STRICT, Release, producing
from deployment.runtime import get
from kit.kubernetes import CORE, NAMESPACE, Api
from kit.token_issuer import openssl
from kit.waiting import until
from suite import needs

# Each cluster has a control plane of its own, so one worker takes them in turn.
pytestmark = [
    pytest.mark.gate, pytest.mark.xdist_group("chart"),
    pytest.mark.needs(tools.KUBERNETES, *tools.HOSTS, *tools.IMAGE, needs.OPENSSL),
]


def test_a_secure_cluster_grows_shrinks_and_rolls(it: Release) -> None:
    it.follow_manual("security init")
    it.apply(f"{SECURE},racks.fromZones=true")
    it.use()
    with producing(it):
        it.follow_manual("security node")
        it.apply("replicas=4")
        it.settle(4)
        it.admin("cluster", "balancer", "--wait")
        assert it.racks() == dict(enumerate(ZONES, 1)) and len(it.kubelet.nodes) == 4
        assert "load" in it.admin("cluster", "drain", 4, "--dry-run")
        it.admin("topic", "create", "wide", "--replication-factor=4")
        assert "highwater-drain" in it.apply("replicas=3", code=1)
        it.settle(4)
        it.admin("topic", "delete", "wide", "--yes")
        it.apply("replicas=3")
        assert list(it.racks()) == [1, 2, 3]
        it.apply(f"config.num_partitions=7,{STRICT}")
        it.settle(3)
        assert [pod.name for pod in it.kubelet.nodes[-3:]] == PODS[::-1]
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
        else:
            words += ["-addext", "keyUsage=digitalSignature,keyCertSign"]
        key = file.with_suffix(".key")
        openssl("ecparam", "-genkey", "-name", "prime256v1", "-noout", "-out", key)
        openssl("req", "-x509", "-key", key, "-out", file, *words)
        files = {"tls.crt": file, "tls.key": key, "ca.crt": authority}
        api("POST", f"{CORE}/secrets", metadata={"name": file.name},
            stringData={name: path.read_text() for name, path in files.items()})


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


def test_a_cluster_from_helm_template_shrinks_only_by_command(it: Release) -> None:
    def apply(replicas: int) -> None:
        values = f"--set={QUICK},replicas={replicas}"
        manifests = it.api.helm("template", "highwater", it.chart, values)
        it.api.kubectl("apply", "--filename=-", stdin=manifests)
        it.settle(replicas)

    apply(4)
    it.admin("topic", "create", "t", "--partitions=4")
    it.admin("produce", "t", "--message=kept")
    it.admin("cluster", "shrink", "--last-node=3", "--yes")
    apply(3)
    it.admin("cluster", "shrink", "--last-node=3", "--remove", "--yes")

    secure_use.wait_until_healthy(it.admin)
    assert it.admin("consume", "t", "--offset=:end") == "kept\n"
    assert it.api.named(f"apis/batch/v1/namespaces/{NAMESPACE}/jobs") == {}

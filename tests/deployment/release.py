"""A release of the Helm chart whose pods run, and the load beside its changes."""

import contextlib
import json
import os
import re
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import confluent_kafka

from deployment import secure_use
from deployment.kubelet import DOMAIN, Kubelet
from kit import commands, packages
from kit.binary import ROOT
from kit.kubernetes import HELM, NAMESPACE
from kit.waiting import until
from packager import image

SECURE = f"security.enabled=true,external.enabled=true,external.domain={DOMAIN}"
MANAGED = (f"{SECURE},security.certManager.enabled=true,monitoring.enabled=true,"
           "monitoring.loginSecret=scraper")
PAUSE_S = 3
QUICK = f"minReadySeconds={PAUSE_S},config.balancer_delay_ms=500,config.offsets_topic_partitions=3"
STRICT = "seccompProfile.type=Localhost,seccompProfile.localhostProfile=seccomp.json"
PODS = [f"highwater-{index}" for index in range(3)]
OUTSIDE = ",".join(f"{pod}.{DOMAIN}:9095" for pod in PODS)


def chart_at(commit: str, directory: Path) -> Path:
    """Unpacks the chart of an earlier release."""
    archive = directory / "chart.tar"
    paths = ("deploy/chart", "deploy/monitoring")
    packages.run(["git", "archive", "--output", archive, commit, *paths], cwd=ROOT)
    packages.run(["tar", "--extract", "--file", archive], cwd=directory)
    return directory / paths[0]


class Release:
    def __init__(self, binary: Path, kubelet: Kubelet) -> None:
        self.binary, self.kubelet, self.api = binary, kubelet, kubelet.api
        self.chart = image.pack_chart(kubelet.directory)
        self.secure = kubelet.directory / "secure"

    def apply(self, values: str, *flags: str, code: int = 0) -> str:
        return self.api.helm("upgrade", "--install", "highwater", self.chart, "--reuse-values",
                             f"--set={QUICK},{values}", "--timeout=3m", *flags, code=code)

    def stateful_set(self) -> Any:
        return self.api("GET", f"apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/highwater")

    def logs(self, pod: str, text: str) -> None:
        """Waits until the newest pod whose name begins so has logged the text."""
        def log() -> str:
            pods = [it for it in self.kubelet.started if it.name.startswith(pod)]
            return "".join(pods[-1].log) if pods else ""
        until(lambda: text in log(), lambda: f"{pod} logs {text!r}; it has logged:\n{log()}", 60)

    def settle(self, replicas: int) -> None:
        def is_settled() -> bool:
            it = self.stateful_set()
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

"""Stands in for the scheduler and the kubelets: runs the pods of an API server with runc."""

import base64
import contextlib
import re
import shutil
import threading
import time
import urllib.error
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from deployment import seccomp
from deployment.runtime import Container, Member, Runtime, address_of, get
from kit import commands
from kit.kubernetes import CORE, NAMESPACE, PORT, Api
from packager import VERSION

ZONES = ("east", "west", "north", "south")
# The names of load balancers lead straight to the pods.
DOMAIN = "example.com"
NODE_POD = re.compile(r"highwater-\d")
# A probe that runs a command costs far more than a request.
COMMAND_PROBE_PERIOD_S = 3


def secret(api: Api, name: str) -> dict[str, str]:
    data = api("GET", f"{CORE}/secrets/{name}")["data"]
    return {key: base64.b64decode(it).decode() for key, it in data.items()}


@dataclass
class Running:
    container: Container
    state: object = None
    is_stopping: bool = False
    probed_at: float = 0.0
    has_passed_probe: bool = False


@dataclass
class Stop:
    """The moment at which the kubelet sent SIGTERM to a node."""

    pod: str
    # The other nodes that were running and ready.
    others_up: set[str]
    # How long ago the last of those became ready.
    pause_s: float


class Kubelet(threading.Thread):
    """It restarts no container, so a crash fails the test."""

    def __init__(self, api: Api, runtime: Runtime, directory: Path) -> None:
        super().__init__(daemon=True)
        self.api, self.runtime, self.directory = api, runtime, directory
        self.pods: dict[str, Running] = {}
        self.started: list[Container] = []
        self.stops: list[Stop] = []
        # The pods on dead machines, whose status stays as it was.
        self.silent: set[str] = set()
        self.ready_since: dict[str, float] = {}
        self.tending = threading.Lock()
        self.ended = threading.Event()
        for zone in ZONES:
            api("POST", "api/v1/nodes",
                metadata={"name": zone, "labels": {"topology.kubernetes.io/zone": zone}})

    def _variable(self, pod: Any, variable: Any) -> str:
        match variable.get("valueFrom"):
            case {"fieldRef": {"fieldPath": "metadata.name"}}:
                return str(pod["metadata"]["name"])
            case {"fieldRef": {"fieldPath": label}}:
                return str(pod["metadata"]["labels"].get(label.split("'")[1], ""))
            case {"resourceFieldRef": {"resource": resource}}:
                kind, name = resource.split(".")
                return str(pod["spec"]["containers"][0]["resources"][kind][name])
            case {"secretKeyRef": {"name": name, "key": key}}:
                return secret(self.api, name)[key]
        assert "valueFrom" not in variable, variable
        # The API server leaves out an empty value.
        return str(variable.get("value", ""))

    def claimed(self, name: str) -> Path:
        """The directory of a volume claim."""
        claim = self.api("GET", f"{CORE}/persistentvolumeclaims/{name}")
        return self.directory / str(claim["metadata"]["uid"])

    def _bind(self, name: str, group: int) -> Path:
        self.api("PATCH", f"{CORE}/persistentvolumeclaims/{name}/status", status={"phase": "Bound"})
        root = self.claimed(name)
        root.mkdir(exist_ok=True)
        shutil.chown(root, 0, group)
        root.chmod(0o2775)
        return root

    def _account(self, pod: Any) -> dict[str, str]:
        account = f"{CORE}/serviceaccounts/{pod['spec']['serviceAccountName']}"
        token = self.api("POST", f"{account}/token", spec={})["status"]["token"]
        return {"token": token, "namespace": NAMESPACE, "ca.crt": self.api.certificate.read_text()}

    def _volume(self, pod: Any, volume: Any) -> Path:
        group = pod["spec"]["securityContext"]["fsGroup"]
        if claim := volume.get("persistentVolumeClaim"):
            return self._bind(claim["claimName"], group)
        root = self.directory / f"{pod['metadata']['uid']}-{volume['name']}"
        if "emptyDir" in volume:
            root.mkdir(exist_ok=True)
            return root
        if source := volume.get("configMap"):
            files = self.api("GET", f"{CORE}/configmaps/{source['name']}")["data"]
        elif volume["name"].startswith("kube-api-access-"):
            source, files = volume["projected"], self._account(pod)
        else:
            source, existing = volume["projected"], self.api.named(f"{CORE}/secrets")
            files = {
                item["path"]: secret(self.api, it["name"])[item["key"]]
                for it in (one["secret"] for one in source["sources"])
                if it["name"] in existing or not it.get("optional") for item in it["items"]
            }
        # As a kubelet writes it: links to files that belong to root and the pod's group.
        shutil.rmtree(root, ignore_errors=True)
        for name, text in files.items():
            file = root / "..data" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            shutil.chown(file, 0, group)
            file.chmod(source["defaultMode"])
        for entry in (root / "..data").iterdir():
            (root / entry.name).symlink_to(f"..data/{entry.name}")
        return root

    def _launch(self, pod: Any) -> Container:
        name, spec = pod["metadata"]["name"], pod["spec"]
        (container,) = spec["containers"]
        assert container["image"] == f"highwater:{VERSION}"
        variables = {it["name"]: self._variable(pod, it) for it in container.get("env", [])}
        variables["KUBERNETES_SERVICE_HOST"] = self.runtime.hosts.family.gateway
        variables["KUBERNETES_SERVICE_PORT"] = str(PORT)
        words = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], it)
                 for it in container["args"]]
        volumes = {it["name"]: self._volume(pod, it) for it in spec.get("volumes", [])}
        mounts = {it["mountPath"]: volumes[it["name"]] for it in container.get("volumeMounts", [])}
        names = [name]
        if service := spec.get("subdomain"):
            names += [f"{name}.{it}" for it in (service, f"{service}.{NAMESPACE}.svc", DOMAIN)]
        is_strict = spec["securityContext"]["seccompProfile"]["type"] == "Localhost"
        member = Member(names, variables, words, mounts, spec["securityContext"]["runAsUser"])
        self.started.append(self.runtime.start(
            member, volumes.get("data", self.directory / name),
            seccomp.STRICT_PROFILE if is_strict else seccomp.RUNTIME_PROFILE))
        return self.started[-1]

    def _passes(self, probe: Any, it: Running) -> bool:
        if request := probe.get("httpGet"):
            try:
                get(it.container.name, request["path"], request["scheme"])
            except OSError:
                return False
            return True

        if time.monotonic() > it.probed_at + COMMAND_PROBE_PERIOD_S:
            done = commands.run("runc", "exec", it.container.name, *probe["exec"]["command"])
            it.probed_at, it.has_passed_probe = time.monotonic(), done.returncode == 0
        return it.has_passed_probe

    def _report(self, pod: Any, it: Running) -> None:
        name, code = it.container.name, it.container.process.poll()
        (container,) = pod["spec"]["containers"]
        phase = {None: "Running", 0: "Succeeded"}.get(code, "Failed")
        if pod["spec"]["restartPolicy"] == "Always":
            phase = "Running"
        probes = (probe for kind, probe in container.items() if kind.endswith("Probe"))
        is_ready = code is None and all(self._passes(probe, it) for probe in probes)
        if it.state == (phase, is_ready, code):
            return

        if is_ready:
            self.ready_since[name] = time.monotonic()
        else:
            self.ready_since.pop(name, None)
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        state = {"running": {}} if code is None else {"terminated": {"exitCode": code}}
        self.api("PATCH", f"{CORE}/pods/{name}/status", status={
            "phase": phase, "conditions": [condition], "podIP": address_of(name),
            "containerStatuses": [{"name": container["name"], "ready": is_ready, "state": state}],
        })
        it.state = phase, is_ready, code

    def _terminate(self, name: str, it: Running) -> None:
        self.ready_since.pop(name, None)
        if NODE_POD.fullmatch(name):
            up = {pod.name for pod in self.nodes if pod.is_running()} & self.ready_since.keys()
            last_ready = max((self.ready_since[pod] for pod in up), default=0.0)
            self.stops.append(Stop(name, up, time.monotonic() - last_ready))
        it.is_stopping = True
        it.container.process.terminate()

    def lose_machine(self, name: str) -> None:
        """Kills a pod, and leaves its object alone for as long as it is in `silent`."""
        with self.tending:
            self.silent.add(name)
            next(it for it in reversed(self.started) if it.name == name).kill()

    @property
    def nodes(self) -> list[Container]:
        """Every container of a node that has started, oldest first."""
        return [it for it in self.started if NODE_POD.fullmatch(it.name)]

    def _tend(self, name: str, pod: Any) -> None:
        metadata = pod["metadata"]
        it = self.pods.get(metadata["uid"])
        if name in self.silent:
            return
        if "deletionTimestamp" in metadata:
            if not it or not it.container.is_running():
                self.runtime.hosts.halt(name)
                self.api("DELETE", f"{CORE}/pods/{name}?gracePeriodSeconds=0")
            elif not it.is_stopping:
                self._terminate(name, it)
        elif it:
            self._report(pod, it)
        elif "nodeName" in pod["spec"]:
            self.pods[metadata["uid"]] = Running(self._launch(pod))
        else:
            index = int(metadata["labels"].get("apps.kubernetes.io/pod-index", 0))
            self.api("POST", f"{CORE}/pods/{name}/binding", metadata={"name": name},
                     target={"kind": "Node", "name": ZONES[index % len(ZONES)]})

    def run(self) -> None:
        while not self.ended.wait(0.5):
            for name, pod in self.api.named(f"{CORE}/pods").items():
                # A secret may not exist yet, or the pod not any more.
                with self.tending, contextlib.suppress(urllib.error.HTTPError):
                    self._tend(name, pod)

    def __enter__(self) -> "Kubelet":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.ended.set()
        self.join()
        for it in self.started:
            # pytest shows this only for a failed test.
            print(f"--- {it.name}, exit code {it.process.poll()}")
            it.kill()
            self.runtime.hosts.halt(it.name)

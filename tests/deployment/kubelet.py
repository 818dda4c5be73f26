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
from deployment.runtime import Container, Member, Runtime, get
from kit.kubernetes import CORE, NAMESPACE, Api
from packager import VERSION
from packager.image import USER

ZONES = ("east", "west", "north", "south")
# The names of load balancers lead straight to the pods.
DOMAIN = "example.com"


def secret(api: Api, name: str) -> dict[str, str]:
    data = api("GET", f"{CORE}/secrets/{name}")["data"]
    return {key: base64.b64decode(it).decode() for key, it in data.items()}


@dataclass
class Running:
    container: Container
    state: object = None
    is_stopping: bool = False


class Kubelet(threading.Thread):
    """It restarts no container, so a crash fails the test."""

    def __init__(self, api: Api, runtime: Runtime, directory: Path) -> None:
        super().__init__(daemon=True)
        self.api, self.runtime, self.directory = api, runtime, directory
        self.pods: dict[str, Running] = {}
        self.started: list[Container] = []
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
            case {"resourceFieldRef": {"resource": "limits.cpu"}}:
                return str(pod["spec"]["containers"][0]["resources"]["limits"]["cpu"])
            case {"secretKeyRef": {"name": name, "key": key}}:
                return secret(self.api, name)[key]
        return str(variable["value"])

    def _volume(self, pod: Any, volume: Any) -> Path:
        if claim := volume.get("persistentVolumeClaim"):
            found = self.api("GET", f"{CORE}/persistentvolumeclaims/{claim['claimName']}")
            return self.directory / str(found["metadata"]["uid"])
        if source := volume.get("configMap"):
            files = self.api("GET", f"{CORE}/configmaps/{source['name']}")["data"]
        else:
            source, existing = volume["projected"], self.api.named(f"{CORE}/secrets")
            files = {
                item["path"]: secret(self.api, it["name"])[item["key"]]
                for it in (one["secret"] for one in source["sources"])
                if it["name"] in existing or not it.get("optional") for item in it["items"]
            }
        # As a kubelet writes it: links to files that belong to root and the pod's group.
        root = self.directory / f"{pod['metadata']['uid']}-{volume['name']}"
        shutil.rmtree(root, ignore_errors=True)
        for name, text in files.items():
            file = root / "..data" / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            shutil.chown(file, 0, USER)
            file.chmod(source["defaultMode"])
        for entry in (root / "..data").iterdir():
            (root / entry.name).symlink_to(f"..data/{entry.name}")
        return root

    def _launch(self, pod: Any) -> Container:
        name, spec = pod["metadata"]["name"], pod["spec"]
        (container,) = spec["containers"]
        assert container["image"] == f"highwater:{VERSION}"
        variables = {it["name"]: self._variable(pod, it) for it in container.get("env", [])}
        words = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], it)
                 for it in container["args"]]
        volumes = {it["name"]: self._volume(pod, it) for it in spec["volumes"]}
        mounts = {it["mountPath"]: volumes[it["name"]] for it in container["volumeMounts"]}
        names = [name]
        if service := spec.get("subdomain"):
            names += [f"{name}.{it}" for it in (service, f"{service}.{NAMESPACE}.svc", DOMAIN)]
        is_strict = spec["securityContext"]["seccompProfile"]["type"] == "Localhost"
        self.started.append(self.runtime.start(
            Member(names, variables, words, mounts), volumes.get("data", self.directory / name),
            seccomp.STRICT_PROFILE if is_strict else seccomp.RUNTIME_PROFILE))
        return self.started[-1]

    def _report(self, pod: Any, it: Running) -> None:
        name, code = it.container.name, it.container.process.poll()
        phase = {None: "Running", 0: "Succeeded"}.get(code, "Failed")
        is_ready = code is None
        if not is_ready and pod["spec"]["restartPolicy"] == "Always":
            phase = "Running"
        try:
            for kind, probe in pod["spec"]["containers"][0].items():
                if is_ready and kind.endswith("Probe"):
                    get(name, probe["httpGet"]["path"], probe["httpGet"]["scheme"])
        except OSError:
            is_ready = False
        if it.state != (phase, is_ready):
            now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
            self.api("PATCH", f"{CORE}/pods/{name}/status",
                     status={"phase": phase, "conditions": [condition]})
            it.state = phase, is_ready

    def _tend(self, name: str, pod: Any) -> None:
        metadata = pod["metadata"]
        it = self.pods.get(metadata["uid"])
        if "deletionTimestamp" in metadata:
            if not it or not it.container.is_running():
                self.runtime.hosts.halt(name)
                self.api("DELETE", f"{CORE}/pods/{name}?gracePeriodSeconds=0")
            elif not it.is_stopping:
                it.is_stopping = True
                it.container.process.terminate()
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
                with contextlib.suppress(urllib.error.HTTPError):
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

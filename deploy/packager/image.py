"""The OCI image: the glibc build, its libraries and CA certificates, built by umoci.

Its trial runs it with runc as the Helm chart does by default: without a capability, with a root
that cannot be written, and with the chart's limits.
"""

import json
import os
import shutil
import tarfile
import urllib.request
from pathlib import Path

import yaml

from kit import commands, machine, operations
from kit.packages import require, run
from kit.server import Server
from packager import ARCHITECTURE, CHART, VERSION, system_files
from packager.archives import a_record_comes_back

USER = 65532
DATA_DIR = "/var/lib/highwater"
# The image must not contain this directory: the node takes its existence for a mount.
CONFIG_DIR = "/etc/highwater"
# Unlike a key's own variable, HIGHWATER_IMAGE_KEY ranks below the file.
ENVIRONMENT = {
    "PATH": "/usr/bin",
    "HIGHWATER_IMAGE_CONFIG": f"{CONFIG_DIR}/highwater.toml",
    "HIGHWATER_IMAGE_DATA_DIR": DATA_DIR,
    "HIGHWATER_IMAGE_LISTEN": "0.0.0.0:9092",
    "HIGHWATER_IMAGE_OPS_LISTEN": "0.0.0.0:9644",
    "HIGHWATER_IMAGE_ADVERTISED": "127.0.0.1",
}


def pack(built, work, output):
    require(umoci="umoci")
    layout, bundle = work / "layout", work / "bundle"
    image = f"{layout}:{VERSION}"
    run(["umoci", "init", "--layout", layout])
    run(["umoci", "new", "--image", image])
    run(["umoci", "unpack", "--image", image, bundle])
    root = bundle / "rootfs"
    for directory, owner in (("/usr/bin", 0), (DATA_DIR, USER), ("/tmp", USER)):
        run(["install", "-d", "-o", owner, "-g", owner, f"{root}{directory}"])
    shutil.copy(built.program, root / "usr" / "bin")
    shutil.copytree(built.tree / "share" / "doc", root / "usr" / "share" / "doc",
                    ignore=shutil.ignore_patterns("examples"))
    system_files.add(built.program, root)
    run(["umoci", "repack", "--image", image, bundle])
    settings = [
        ("user", f"{USER}:{USER}"), ("entrypoint", "/usr/bin/highwater"), ("cmd", "serve"),
        # Without the peer port, which `docker run -P` would publish too.
        ("volume", DATA_DIR), ("exposedports", "9092/tcp"), ("exposedports", "9644/tcp"),
        ("label", f"org.opencontainers.image.version={VERSION}"),
        ("label", "org.opencontainers.image.licenses=Apache-2.0"),
        *(("env", f"{name}={value}") for name, value in ENVIRONMENT.items()),
    ]
    flags = (f"--config.{name}={value}" for name, value in settings)
    run(["umoci", "config", "--image", image, "--os=linux", "--architecture", ARCHITECTURE, *flags])
    run(["umoci", "gc", "--layout", layout])
    archive = output / f"highwater-{VERSION}-{ARCHITECTURE}.oci.tar"
    run(["tar", "--create", "--sort=name", "--file", archive, "-C", layout, *os.listdir(layout)])
    return archive


def unpack(archive: Path, directory: Path) -> Path:
    """Returns a runtime bundle of the image."""
    run(["tar", "--extract", "--file", archive, "--one-top-level=layout", "-C", directory])
    run(["umoci", "unpack", "--image", f"{directory / 'layout'}:{VERSION}", directory / "bundle"])
    return directory / "bundle"


def pack_chart(output: Path) -> Path:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == VERSION, "Chart.yaml names another release"
    path = output / f"highwater-{VERSION}.tgz"
    with tarfile.open(path, "w:gz", dereference=True) as archive:
        archive.add(CHART, "highwater")
    return path


def configure(bundle, chart, volume, ports):
    """Does to the bundle what a kubelet would; the network is this machine's."""
    path = bundle / "config.json"
    config, limits = json.loads(path.read_text()), chart["resources"]["limits"]
    variables = dict(pair.split("=", 1) for pair in config["process"]["env"])
    variables |= {
        "HIGHWATER_CORES": limits["cpu"],
        "HIGHWATER_PIN_CORES": "false",
        "HIGHWATER_LISTEN": f"127.0.0.1:{ports[0]}",
        "HIGHWATER_OPS_LISTEN": f"127.0.0.1:{ports[1]}",
    }
    config["process"] |= {
        "env": [f"{name}={value}" for name, value in variables.items()],
        "terminal": False, "capabilities": {}, "noNewPrivileges": True, "rlimits": [],
    }
    config["root"]["readonly"] = True
    config["mounts"] = [one for one in config["mounts"] if one["destination"] != DATA_DIR]
    config["mounts"].append({"destination": DATA_DIR, "source": str(volume), "options": ["bind"]})
    linux, memory_bytes = config["linux"], int(limits["memory"].removesuffix("Gi")) << 30
    linux["namespaces"] = [one for one in linux["namespaces"] if one["type"] != "network"]
    linux["resources"]["memory"] = {"limit": memory_bytes}
    path.write_text(json.dumps(config))
    return memory_bytes


def try_out(archive):
    """The seconds from `runc run` until it served."""
    require(runc="runc")
    chart = yaml.safe_load((CHART / "values.yaml").read_text())
    ports = machine.free_port(), machine.free_port()
    name = f"highwater-trial-{os.getpid()}"
    with machine.directory("image") as directory:
        bundle, volume = unpack(archive, directory), directory / "volume"
        run(["install", "-d", "-o", USER, "-g", USER, volume])
        memory_bytes = configure(bundle, chart, volume, ports)
        try:
            with Server(["runc", "run", "--bundle", bundle, name]) as server:
                for probe in ("/ready", "/in-sync", "/health"):
                    url = f"http://127.0.0.1:{ports[1]}{probe}"
                    server.attempt(lambda url=url: urllib.request.urlopen(url).close(), probe, 10)
                broker = f"HIGHWATER_BOOTSTRAP_SERVER=127.0.0.1:{ports[0]}"
                a_record_comes_back("runc", "exec", "--env", broker, name, "highwater")
                with urllib.request.urlopen(f"http://127.0.0.1:{ports[1]}/metrics") as metrics:
                    values, _ = operations.samples(metrics.read().decode())
                budget_bytes = operations.total(values, "highwater_memory_budget_bytes")
                assert 0 < budget_bytes <= memory_bytes, f"its budget is {budget_bytes} bytes"
        finally:
            commands.run("runc", "delete", "--force", name)
    return server.ready_s

"""Packages a binary, and runs clusters from its image and its Debian package. Needs root.

The Compose files are validated against their schema, and their containers run with runc, with the
files' commands, variables and restrictions and a new address at every start. Docker does not run
here. The Debian package is installed on throwaway systems with systemd.
"""

import contextlib
import functools
import os
import re
import shlex
import shutil
import ssl
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from deployment import seccomp, secure_use, tools
from deployment.runtime import Container, Member, Runtime, get
from deployment.systemd_host import booted
from kit import commands, environments, machine, packages
from kit.binary import ROOT
from kit.hosts import IPV4, Hosts
from kit.seeded import Node, SeededCluster
from kit.waiting import until
from packager import COMPOSE, VERSION, archives, debian
from packager.image import CONFIG_DIR, DATA_DIR, USER
from packager.system_files import CA_BUNDLE

pytestmark = pytest.mark.gate

# The last node has the seccomp profile of a runtime, and the others have ours.
LAST = 3
# By default systemd gives a unit up after five starts in ten seconds.
FAILED_STARTS = 8


def cluster_of(
    args: Namespace, runtime: Runtime, directory: Path, members: list[Member]
) -> SeededCluster:
    def launch(number: int, volume: Path) -> Node:
        profile = seccomp.RUNTIME_PROFILE if number == LAST else seccomp.STRICT_PROFILE
        return runtime.start(members[number - 1], volume, profile)

    return SeededCluster(args.binary, directory, launch)


def check_nodes(cluster: SeededCluster, probe: Callable[[Any], object]) -> None:
    nodes: Any = cluster.nodes
    for number, node in nodes.items():
        node.attempt(lambda node=node: probe(node), "pass its probes", 60)
        assert any("without a watchdog" in line for line in node.log) == (number == LAST)
        assert number == LAST or node.processes() == 2, "the watchdog has ended"


def instructions(text: str, beginning: str) -> list[list[str]]:
    """The remaining words of the commands in a file's comments that begin so."""
    lines = re.findall(rf"(?m)^#   {beginning} (.*)", text.replace("\\\n#", ""))
    assert lines, f"no comment has the command {beginning}"
    return [shlex.split(line) for line in lines]


@pytest.mark.middle
@pytest.mark.needs(*tools.IMAGE)
def test_seccomp_allows_the_calls_in_the_code(args: Namespace) -> None:
    calls = seccomp.calls_of(args.binary)
    assert {"chmod", "setpriority", "pidfd_getfd", "umask"} <= calls, "the search misses calls"
    missing = calls - seccomp.ALLOWED - seccomp.UNUSED
    assert not missing, f"seccomp.json lacks {', '.join(sorted(missing))}"


@pytest.mark.needs(*tools.HOSTS, *tools.IMAGE)
def test_standalone_image(runtime: Runtime, directory: Path) -> None:
    """As `docker run` starts it without arguments, with flags, and with a file."""
    (directory / "node.toml").write_text("cores = 1\n")
    file = {"/etc/node.toml": directory / "node.toml"}
    for number, member in enumerate((
        Member(["alone"]),
        Member(["alone"], command=["serve", "--data-dir", f"{DATA_DIR}/new", "--cores", "1"]),
        Member(["alone"], command=["serve", "--config", "/etc/node.toml"], mounts=file),
    )):
        with runtime.start(member, directory / str(number), seccomp.STRICT_PROFILE) as node:
            node.logs("ready on")
            found = secure_use.listening("alone")
            assert found == {"0.0.0.0:9092", "0.0.0.0:9644"}, f"{member.command}: {found}"
            archives.a_record_comes_back("runc", "exec", node.name, "highwater")
            assert "<title>Highwater" in get("alone", "/")
            node.run("highwater", "log", "scrub")
            node.run("highwater", "topic", "delete", "t", "--yes")
    authorities = ssl.create_default_context(cafile=runtime.root / CA_BUNDLE).get_ca_certs()
    assert "ISRG Root X1" in str(authorities), "the image lacks the public CAs"


@pytest.mark.needs(*tools.HOSTS, *tools.IMAGE)
def test_the_image_follows_a_mounted_file(runtime: Runtime, directory: Path) -> None:
    mount = directory / "mount"
    mount.mkdir()
    member = Member(["alone"], {"HIGHWATER_CORES": "1"}, mounts={CONFIG_DIR: mount})
    login = '[listener.OWN]\naddress = "0.0.0.0:9094"\nprotocol = "SASL_PLAINTEXT"'
    for number, (text, expected) in enumerate({
        'listen = "127.0.0.1:9092"': {"127.0.0.1:9092", "127.0.0.1:9644"},
        f'ops_listen = ""\n{login}': {"0.0.0.0:9094"},
    }.items()):
        (mount / "highwater.toml").write_text(text)
        with runtime.start(member, directory / str(number), seccomp.STRICT_PROFILE) as node:
            node.logs("ready on")
            assert secure_use.listening("alone") == expected, text

    (mount / "highwater.toml").rename(mount / "highwater.conf")
    with pytest.raises(AssertionError, match="highwater.toml does not exist"):
        runtime.output(member, "serve")


def manual_commands(beginning: str) -> list[str]:
    text = (ROOT / "docs/install.md").read_text().replace("\\\n", "")
    return re.findall(rf"(?m)^{beginning} (.*)", text)


@pytest.mark.middle
def test_only_a_secure_port_is_published_to_other_machines() -> None:
    published = [re.findall(r"-p (\S+)", it) for it in manual_commands("docker run")]
    for file in COMPOSE.glob("*.yaml"):
        services = yaml.safe_load(file.read_text())["services"].values()
        published += [it.get("ports", []) for it in services]
    public = {it for ports in published for it in ports if not it.startswith("127.0.0.1:")}
    assert public == {"9094:9094"}


@pytest.mark.needs(*tools.HOSTS, *tools.IMAGE)
def test_secure_standalone_image(args: Namespace, runtime: Runtime, directory: Path) -> None:
    """The steps of docs/install.md, and then a `docker run` that forgets the mount."""
    (init,), (chown,) = manual_commands("highwater security"), manual_commands("sudo")
    commands.output(args.binary, "security", *init.split(), "--no-profile", cwd=directory)
    packages.run(chown.split(), cwd=directory)
    member = Member(["n1"], {"HIGHWATER_CORES": "1"}, [], {CONFIG_DIR: directory / "secure/node-1"})
    with runtime.start(member, directory / "records", seccomp.STRICT_PROFILE) as node:
        node.logs("ready on")
        assert secure_use.listening("n1") == {"0.0.0.0:9094", "0.0.0.0:9644"}
        login = f"--command-config={directory}/secure/admin.kcat.conf"
        commands.output(args.binary, "topic", "create", "t", login)

    runtime.unmount(member, CONFIG_DIR)
    with pytest.raises(AssertionError, match="allow_anonymous"):
        runtime.output(member, "serve")


def compose_services(name: str) -> Any:
    validator = environments.COMPOSE.directory / "bin" / "check-jsonschema"
    packages.run([validator, "--builtin-schema", "vendor.compose-spec", COMPOSE / name])
    services = yaml.safe_load((COMPOSE / name).read_text())["services"]
    for service, it in services.items():
        assert (it["image"], it["user"]) == (f"highwater:{VERSION}", f"{USER}:{USER}")
        assert it["read_only"] and it["cap_drop"] == ["ALL"] and it["mem_limit"] == "1g"
        named = [volume.split(":")[1] for volume in it["volumes"] if not volume.startswith("./")]
        assert named == ([] if service == "admin" else [DATA_DIR])
    return services


def service_of(directory: Path, name: str, service: Any) -> Member:
    binds = (it.split(":") for it in service["volumes"] if it.startswith("./"))
    mounts = {target: directory / source for source, target, *_ in binds}
    return Member([name], service["environment"], service.get("command", []), mounts)


@pytest.mark.needs(*tools.HOSTS, *tools.IMAGE, tools.COMPOSE_SCHEMA)
def test_compose(args: Namespace, runtime: Runtime, directory: Path) -> None:
    services = compose_services("compose.yaml")

    def probe(node: Container) -> None:
        node.run(*services[node.name]["healthcheck"]["test"][1:])

    members = [service_of(directory, *it) for it in services.items()]
    with cluster_of(args, runtime, directory, members) as cluster:
        cluster.start(1, 2, 3)
        cluster.run("topic", "create", "t", "--partitions", 3)
        cluster.run("produce", "t", stdin="kept\n")
        for number, member in enumerate(members, 1):
            cluster[number].stop()
            runtime.hosts.halt(member.names[0])
        cluster.start(1, 2, 3)
        cluster.lose_disk(1)
        cluster.start(1)
        check_nodes(cluster, probe)
        for number, member in enumerate(members, 1):
            assert ('driver="io_uring"} 1' in get(member.names[0], "/metrics")) == (number != LAST)
        until(lambda: not cluster.findings(), cluster.findings)
        assert cluster.run("consume", "t", "--from-beginning", "--exit-at-end") == "kept\n"


@pytest.mark.needs(*tools.HOSTS, *tools.IMAGE, tools.COMPOSE_SCHEMA)
def test_secure_compose(args: Namespace, runtime: Runtime, directory: Path) -> None:
    services, secure = compose_services("compose-secure.yaml"), directory / "secure"
    *members, client = (service_of(directory, *it) for it in services.items())
    admin = functools.partial(runtime.output, client)
    text = (COMPOSE / "compose-secure.yaml").read_text()
    packages.run(["install", *instructions(text, "install")[0]], cwd=directory)
    init, status = instructions(text, "docker compose run --rm admin")
    admin(*init)
    with cluster_of(args, runtime, directory, members) as cluster:
        cluster.start(1, 2, 3)
        secure_use.use(admin, [it.names[0] for it in members], secure, "localhost")
        check_nodes(cluster, lambda _: admin(*status))
        # A client that names no CA trusts the image's bundle.
        settings = (secure / "admin.properties").read_text()
        (secure / "admin.properties").write_text(re.sub(r"(?m)^ssl\.truststore.*\n", "", settings))
        client.mounts[f"/{CA_BUNDLE}"] = secure / "ca.pem"
        admin("topic", "describe", "t")
        for node in cluster.nodes.values():
            node.stop()

        # A node that has lost its mount does not serve its volume to everyone.
        runtime.unmount(members[0], CONFIG_DIR)
        with pytest.raises(AssertionError, match="allow_anonymous"):
            runtime.output(members[0], "serve")


@pytest.mark.needs(*tools.HOSTS, *tools.DEBIAN)
def test_secure_debian(built: archives.Build, directory: Path) -> None:
    """The steps of docs/install.md and docs/security.md, on three systems."""
    os.environ["DPKG_DEB_COMPRESSOR_LEVEL"] = "0"
    package, _ = debian.pack(built, directory, directory)

    hosts, names = Hosts(), ["n1", "n2", "n3"]
    with contextlib.ExitStack() as stack:
        systems = [stack.enter_context(booted(it, directory / it, hosts, package)) for it in names]
        for system in systems:
            system.shell("dpkg --install highwater_*.deb")
        systems[0].shell("highwater security init secure --node 1=n1 --node 2=n2 --node 3=n3")
        secure = systems[0].root / "root" / "secure"
        for number, system in enumerate(systems, 1):
            shutil.copytree(secure / f"node-{number}", system.root / "root" / "node")
            system.shell("install -o highwater -m 600 node/* /etc/highwater/\n"
                         "systemctl enable --now highwater")

        def admin(*words: str) -> str:
            return systems[0].shell(shlex.join(["highwater", *words, "--profile", "highwater"]))

        secure_use.use(admin, names, secure, "n1")
        for system in systems:
            assert system.shell("systemctl show highwater --value --property NRestarts") == "0\n"
            assert (system.root / "var/lib/highwater/superblock").exists()


@pytest.mark.needs(*tools.HOSTS, *tools.DEBIAN)
def test_systemd_outlasts_a_late_address(built: archives.Build, directory: Path) -> None:
    os.environ["DPKG_DEB_COMPRESSOR_LEVEL"] = "0"
    package, _ = debian.pack(built, directory, directory)

    late = 200
    address = f"{IPV4.address(late)}:9092"
    with booted("n1", directory / "n1", Hosts(), package) as system:
        def unit(name: str) -> str:
            return system.shell(f"systemctl show highwater --value --property {name}").strip()

        system.shell("dpkg --install highwater_*.deb\n"
                     f"""echo 'listen = "{address}"' >> /etc/highwater/highwater.toml\n"""
                     "systemctl start --no-block highwater")
        until(lambda: int(unit("NRestarts")) >= FAILED_STARTS,
              lambda: f"{FAILED_STARTS} restarts; the unit is {unit('ActiveState')}", 60, 0.5)
        assert address in system.shell("journalctl --unit highwater")

        machine.run("ip", "-n", "n1", *IPV4.assignment(late, "eth0"))
        until(lambda: unit("ActiveState") == "active", "the node serves", 60, 0.5)
        system.shell(f"highwater topic create t --bootstrap-server {address}")

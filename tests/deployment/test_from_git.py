"""Installs HEAD with the README's command, and runs a secure cluster outside the checkout."""

import functools
import os
import shlex
import subprocess
import sys
from argparse import Namespace
from pathlib import Path

import pytest

from deployment import secure_use, tools
from kit import commands, packages, pages
from kit.binary import ROOT
from kit.guide_hosts import NODES, SMALL
from kit.hosts import Hosts
from kit.seeded import Node, SeededCluster
from suite import needs

pytestmark = pytest.mark.gate


def install(directory: Path) -> Path:
    text = pages.section(ROOT / "README.md", "Install, run, test")
    (command,) = (line for line in text.splitlines() if line.startswith("cargo install"))
    words = shlex.split(command.replace("URL", ROOT.as_uri()), comments=True)
    commit = packages.run(["git", "rev-parse", "HEAD"], cwd=ROOT)[:7]
    os.environ.pop("CARGO_TARGET_DIR", None)
    # The other tests cover the optimised build, which would take much longer to compile again.
    packages.run([*words, "--profile=quick", "--root", directory], cwd=directory)
    binary = directory / "bin" / "highwater"
    version = commands.output(binary, "--version")
    assert commit in version, f"--version prints {version!r}, without the commit {commit}"
    return binary


@pytest.mark.needs(*tools.HOSTS)
def test_a_secure_cluster_needs_no_checkout(args: Namespace, directory: Path) -> None:
    os.chdir(directory)
    binary = args.binary
    hosts, secure = Hosts(), directory / "secure"
    nodes = [f"--node={it}=n{it}" for it in NODES]
    commands.output(binary, "security", "init", secure, *nodes, "--no-profile")

    def launch(number: int, data_dir: Path) -> Node:
        config = secure / f"node-{number}" / "highwater.toml"
        serve = [binary, "serve", "--config", config, "--data-dir", data_dir]
        return Node([*hosts.boot(f"n{number}"), *serve], f"n{number}", environment=SMALL)

    login = {"HIGHWATER_COMMAND_CONFIG": str(secure / "admin.properties")}
    admin = functools.partial(commands.output, binary, environment=login)
    with SeededCluster(str(binary), directory, launch) as cluster:
        cluster.start(*NODES)
        secure_use.use(admin, [f"n{it}" for it in NODES], secure, "n1")


@pytest.mark.timeout(2 * 3600)
@pytest.mark.needs(needs.ROOT_USER, needs.Commit("HEAD"), needs.IP)
def test_the_installed_binary_forms_a_secure_cluster(directory: Path) -> None:
    # Cargo needs the real network, so another process enters the private one.
    test = f"{__file__}::{test_a_secure_cluster_needs_no_checkout.__name__}"
    words = ["-p", "no:cacheprovider", f"--binary={install(directory)}", test]
    subprocess.run([sys.executable, "-B", "-m", "pytest", *words], cwd=ROOT, check=True)

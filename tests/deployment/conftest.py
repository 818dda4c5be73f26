"""Fixtures for tests that need `tools.HOSTS`, and so have a process of their own."""

import os
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

import pytest

from deployment.kubelet import Kubelet
from deployment.release import Release
from deployment.runtime import Runtime
from kit import kubernetes, machine
from kit.hosts import IPV4, Family, Hosts
from packager import archives, image


@pytest.fixture
def built(args: Namespace) -> Iterator[archives.Build]:
    # The packaged files have to be readable by the node's user.
    os.umask(0o022)
    with machine.directory("packaged") as work:
        yield archives.stage(args.binary, "gnu", work)


@pytest.fixture
def family() -> Family:
    return IPV4


@pytest.fixture
def runtime(built: archives.Build, family: Family) -> Runtime:
    work = built.tree.parent
    (work / "unpacked").mkdir()
    return Runtime(image.unpack(image.pack(built, work, work), work / "unpacked"), Hosts(family))


@pytest.fixture
def distribution() -> kubernetes.Distribution:
    return kubernetes.NEWEST


@pytest.fixture
def api(
    directory: Path, distribution: kubernetes.Distribution, family: Family
) -> Iterator[kubernetes.Api]:
    """A control plane that runs no pod."""
    Hosts(family)
    with kubernetes.control_plane(directory, distribution, family) as api:
        yield api


@pytest.fixture(name="it")
def release(
    args: Namespace, runtime: Runtime, directory: Path, distribution: kubernetes.Distribution
) -> Iterator[Release]:
    with (kubernetes.control_plane(directory, distribution, runtime.hosts.family) as api,
          Kubelet(api, runtime, directory) as kubelet):
        yield Release(args.binary, kubelet)
        failed = [it.name for it in kubelet.nodes if it.process.poll() and not it.is_killed]
        assert not failed, "a node has failed"

"""The Helm chart on a Kubernetes whose pods, services and names have only IPv6. Needs root."""

import sys

import pytest

from deployment import tools
from deployment.release import PODS, SECURE, producing
from kit import commands
from kit.hosts import IPV6
from kit.kubernetes import CORE
from packager import CHART
from suite import needs

pytestmark = [
    pytest.mark.gate, pytest.mark.xdist_group("chart"),
    pytest.mark.needs(tools.KUBERNETES, *tools.HOSTS, *tools.IMAGE, needs.OPENSSL),
]


@pytest.fixture
def family():
    return IPV6


def test_a_release_needs_the_family_of_its_cluster_and_keeps_it(api):
    def apply(values, code=0):
        flags = ("--install", "--no-hooks", f"--set={values}")
        return api.helm("upgrade", "hw", CHART, *flags, code=code)

    assert "ipFamilies" in apply("replicas=3", code=1)
    api.helm("uninstall", "hw")

    # The chart derives `listen` from the other listener, so the next upgrade may omit it.
    apply(r"ipFamily=IPv6,config.listener\.OWN\.protocol=PLAINTEXT")
    apply("removeSettings={listener.OWN.protocol}")
    assert api("GET", f"{CORE}/services/hw")["spec"]["ipFamilies"] == ["IPv6"]
    assert "[::]:9644" in api.helm("get", "manifest", "hw")
    assert "the release uses IPv6" in apply("ipFamily=IPv4", code=1)


def test_a_secure_cluster_serves_and_rolls(it):
    it.follow_manual("security init")
    it.apply(f"{SECURE},ipFamily=IPv6")
    it.use()
    with producing(it):
        it.apply("config.num_partitions=7", "--wait")
    assert [stop.pod for stop in it.kubelet.stops] == PODS[::-1]


def test_an_open_cluster_shrinks(it):
    it.apply("ipFamily=IPv6,replicas=4", "--wait")
    it.admin("topic", "create", "t", "--partitions=4")
    it.admin("produce", "t", "--message=kept")
    it.apply("replicas=3")
    assert list(it.racks()) == [1, 2, 3]
    assert it.admin("consume", "t", "--offset=:end") == "kept\n"


def test_a_standalone_node_is_also_reached_over_ipv4_loopback(it):
    """Commands in the pod and `kubectl port-forward` connect there."""
    it.apply("ipFamily=IPv6,replicas=1", "--wait")
    (node,) = it.kubelet.nodes
    node.run("highwater", "topic", "create", "t")
    node.run("highwater", "produce", "t", "--message=kept")
    assert it.admin("consume", "t", "--offset=:end") == "kept\n"

    request = "import urllib.request as it; print(it.urlopen('http://127.0.0.1:9644/').read())"
    in_pod = it.kubelet.runtime.hosts.enter(node.name)
    page = commands.output(*in_pod, sys.executable, "-c", request)
    assert "<title>Highwater" in page

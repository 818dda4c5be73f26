"""Upgrades of a running release of the Helm chart. Needs root."""

import json
import time

import pytest

from deployment import tools
from deployment.kubelet import DOMAIN
from deployment.release import PAUSE_S, PODS, QUICK, SECURE, chart_at
from kit import commands
from kit.kubernetes import CORE
from kit.waiting import until
from packager import VERSION
from suite import needs

pytestmark = [
    pytest.mark.gate, pytest.mark.xdist_group("chart"),
    pytest.mark.needs(tools.KUBERNETES, *tools.HOSTS, *tools.IMAGE, needs.OPENSSL),
]

UPDATER = "highwater-updater"
LAST_CHART = needs.Commit(needs.LAST_RELEASE)
# Several rounds of the updater, and more than the pause between two restarts.
WATCH_S = 8
LONG_AGO = "2020-01-01T00:00:00Z"


def install_last_chart(it, directory):
    """The chart of the last release, with today's image."""
    chart = chart_at(LAST_CHART.name, directory)
    it.api.helm("install", "highwater", chart, f"--set={QUICK},image.tag={VERSION}")
    it.settle(3)


def assert_safe_restarts(it, expected):
    stops = it.kubelet.stops
    assert [stop.pod for stop in stops] == expected
    for stop in stops:
        assert stop.others_up == set(PODS) - {stop.pod}, stop
        # Kubernetes records the moment of readiness in whole seconds.
        assert stop.pause_s >= PAUSE_S - 1, stop
    stops.clear()


def upgrade_without_former_values(it):
    it.api.helm("upgrade", "highwater", it.chart, f"--set={QUICK}", "--wait", "--timeout=3m")


def set_readiness(it, pod, is_ready):
    condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": LONG_AGO}
    it.api("PATCH", f"{CORE}/pods/{pod}/status", status={"conditions": [condition]})


def claim_sizes(it):
    claims = it.api.named(f"{CORE}/persistentvolumeclaims")
    return {name: claim["spec"]["resources"]["requests"]["storage"]
            for name, claim in claims.items()}


@tools.on_each_version
@pytest.mark.needs(LAST_CHART)
def test_an_upgrade_from_the_last_chart_stops_no_second_node(it, directory):
    install_last_chart(it, directory)
    it.admin("topic", "create", "t")
    it.admin("produce", "t", "--message=kept")

    # The machine of the first pod dies, and Kubernetes still calls that pod ready.
    it.kubelet.lose_machine(PODS[0])
    set_readiness(it, PODS[0], True)
    it.apply("config.num_partitions=7")
    it.logs(UPDATER, f"the readiness probe of {PODS[0]} fails")

    set_readiness(it, PODS[0], False)
    it.logs(UPDATER, f"restarting {PODS[0]}")
    time.sleep(WATCH_S)
    assert it.kubelet.stops == []

    it.kubelet.silent.clear()
    it.settle(3)
    assert_safe_restarts(it, [PODS[2], PODS[1]])
    assert it.admin("consume", "t", "--offset=:end") == "kept\n"
    assert "7" in it.admin("topic", "create", "seven")

    # Helm waits for the last pod, and the release can go back to the last chart.
    it.apply("config.num_partitions=8", "--wait")
    assert_safe_restarts(it, PODS[::-1])
    it.api.helm("rollback", "highwater", 1, "--timeout=3m")
    assert it.stateful_set()["spec"]["updateStrategy"] == {"type": "OnDelete"}


def test_wrong_or_forgotten_values_stop_no_node(it):
    it.apply("replicas=4,storage.size=1Gi", "--wait")
    for values, words in {
        "config.num_partitions=0": "num_partitions", "config.no_such_key=1": "no_such_key",
        "config.tail_cache_mb=100000": "memory", "config.first_user_file=/absent": "/absent",
    }.items():
        assert "highwater-check" in it.apply(values, code=1)
        it.logs("highwater-check", words)

    upgrade_without_former_values(it)
    assert list(it.racks()) == [1, 2, 3, 4]
    assert set(claim_sizes(it).values()) == {"1Gi"}
    assert "uninstall" in it.apply("storage.journal.size=1Gi", code=1)
    assert it.kubelet.stops == []

    # Without the check, a wrong value stops one pod, and the next upgrade repairs that one.
    it.apply("config.num_partitions=0,skipSettingsCheck=true")
    it.logs("highwater-3", "num_partitions")
    it.kubelet.nodes[-1].kill()
    time.sleep(WATCH_S)
    assert [stop.pod for stop in it.kubelet.stops] == ["highwater-3"]
    upgrade_without_former_values(it)
    it.admin("cluster", "status")
    assert [stop.pod for stop in it.kubelet.stops] == ["highwater-3"]

    it.api.helm("uninstall", "highwater")
    assert "set replicas" in it.api.helm("install", "highwater", it.chart, code=1)


@pytest.mark.needs(needs.KCAT)
def test_volumes_grow_beside_another_user_node_ports_and_no_cpu_limit(it):
    classes = "apis/storage.k8s.io/v1/storageclasses"
    it.api("POST", classes, metadata={"name": "fast"}, provisioner="example.com/disks")
    it.follow_manual("security init")
    it.apply(
        f"{SECURE},external.firstNodePort=30095,userId=1234,"
        "resources.limits.cpu=null,resources.requests.cpu=1,storage.className=fast,"
        "storage.size=1Gi,storage.journal.className=fast,storage.journal.size=256Mi", "--wait")

    for index, pod in enumerate(PODS):
        (port,) = it.api("GET", f"{CORE}/services/{pod}-outside")["spec"]["ports"]
        assert port["nodePort"] == 30095 + index
        owners = {file.stat().st_uid for file in it.kubelet.claimed(f"journal-{pod}").iterdir()}
        assert owners == {1234}
    # No proxy serves the node ports here, so only the first request of a client works.
    listing = commands.output(
        "kcat", "-F", it.secure / "admin.kcat.conf", "-b", f"{PODS[0]}.{DOMAIN}:9095", "-LJ")
    advertised = sorted(broker["name"] for broker in json.loads(listing)["brokers"])
    assert advertised == [f"{pod}.{DOMAIN}:{30095 + index}" for index, pod in enumerate(PODS)]

    # A size that the class rejects is reported, and can be taken back.
    it.apply("storage.size=3Gi")
    it.logs(UPDATER, f"data-{PODS[0]} cannot grow to 3Gi")
    it.apply("storage.size=1Gi", "--wait")

    it.api("PATCH", f"{classes}/fast", allowVolumeExpansion=True)
    it.apply("storage.size=1.5Gi,storage.journal.size=1Gi", "--wait")
    grown = {f"data-{pod}": "1536Mi" for pod in PODS} | {f"journal-{pod}": "1Gi" for pod in PODS}
    assert claim_sizes(it) == grown
    assert "cannot shrink" in it.apply("storage.size=1500Mi", code=1)
    assert it.kubelet.stops == []

    # A new volume begins with the size of the first installation.
    it.api("DELETE", f"{CORE}/persistentvolumeclaims/data-{PODS[2]}")
    it.api("DELETE", f"{CORE}/persistentvolumeclaims/journal-{PODS[2]}")
    former = it.kubelet.claimed(f"data-{PODS[2]}")
    it.api("DELETE", f"{CORE}/pods/{PODS[2]}")
    until(lambda: len(it.kubelet.nodes) == 4, "the pod has started again", 120)
    assert it.kubelet.claimed(f"data-{PODS[2]}") != former
    until(lambda: claim_sizes(it) == grown, lambda: f"the claims have grown: {claim_sizes(it)}", 60)
    it.settle(3)

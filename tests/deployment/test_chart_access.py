"""No upgrade of the Helm chart drops a protection by omission. The API server runs, but no pod."""

import pytest
import yaml

from deployment import network_policy, tools
from deployment.network_policy import Source
from deployment.release import SECURE, chart_at
from kit.kubernetes import NAMESPACE
from packager import CHART
from suite import needs

# Release 0.4.0, whose chart has no network policy.
WITHOUT_POLICY = needs.Commit("ed2ec465")

pytestmark = [
    pytest.mark.gate, pytest.mark.xdist_group("chart"),
    pytest.mark.needs(tools.KUBERNETES, *tools.HOSTS, needs.OPENSSL, WITHOUT_POLICY),
]

POLICIES = f"apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/networkpolicies"
NEIGHBOR, STRANGER = Source({}), Source({}, "elsewhere")
FOREVER = r"config.topic\.retention\.ms=-1"


def apply(api, name, values="", *flags, chart=CHART, code=0):
    """Passes only these values. The hooks would wait for pods."""
    return api.helm("upgrade", "--install", name, chart, "--no-hooks",
                    f"--set=minReadySeconds=1,{values}", *flags, code=code)


def reachable(api, name, source):
    return network_policy.reachable(api("GET", f"{POLICIES}/{name}-nodes"), source)


def arguments(api, name):
    nodes = api("GET", f"apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{name}")
    return nodes["spec"]["template"]["spec"]["containers"][0]["args"]


def test_an_upgrade_that_omits_a_protection_is_rejected(api, directory):
    older = chart_at(WITHOUT_POLICY.name, directory)
    for replicas in (1, 3):
        name = f"of-{replicas}"
        undo = "extraEnv[0].name=HIGHWATER_DELETE_RETENTION_HOURS,extraEnv[0].value=1000h"
        values = f"replicas={replicas},{FOREVER},config.ops_console=off,{undo}"
        apply(api, name, f"{values},config.num_partitions=6", chart=older)
        omitted = "HIGHWATER_DELETE_RETENTION_HOURS, ops_console, topic.retention.ms."
        assert omitted in apply(api, name, code=1)
        assert "--set=topic.retention.ms=-1" in arguments(api, name)

        # A setting may move to another source, change its value, or be removed by its name.
        kept = r"config.delete_retention_hours=1000,config.topic\.retention\.ms=30d"
        apply(api, name, f"{kept},removeSettings={{ops_console}}")
        assert not [it for it in arguments(api, name) if "ops_console" in it or "num_part" in it]

    for number, (key, value) in enumerate({
        "topic.remote.storage.enable": "true", "connections_max_reauth_ms": "60000",
        "bucket.old.tier_url": "s3://old",
    }.items()):
        apply(api, f"other-{number}", "config." + key.replace(".", r"\.") + f"={value}")
        assert f"{key}." in apply(api, f"other-{number}", code=1)

    internal = "networking.gke.io/load-balancer-type"
    apply(api, "secure", f"{SECURE},security.admin=root,external.sourceRanges={{10.0.0.0/8}}",
          f'--set-json=external.annotations={{"{internal}": "Internal"}}')
    omitted = f"super_users, external.sourceRanges, {internal}."
    assert omitted in apply(api, "secure", SECURE, code=1)
    assert "cannot change" in apply(api, "secure", "removeSettings={super_users}", code=1)
    apply(api, "secure", "security.enabled=true,security.admin=root")


def test_the_policy_admits_the_same_clients_after_an_upgrade(api, directory):
    apply(api, "new")
    apply(api, "new")
    assert "9092/TCP" in reachable(api, "new", NEIGHBOR)
    assert reachable(api, "new", STRANGER) == set()

    apply(api, "new", "networkPolicy.clients[0].podSelector.matchLabels.app=shop")
    apply(api, "new")
    assert "9092/TCP" in reachable(api, "new", Source({"app": "shop"}))
    assert reachable(api, "new", NEIGHBOR) == set()

    # The API server adds the label by which the policy knows the jobs.
    for job in yaml.safe_load_all(api.helm("get", "hooks", "new")):
        created = api("POST", f"apis/batch/v1/namespaces/{NAMESPACE}/jobs", **job)
        labels = created["spec"]["template"]["metadata"]["labels"]
        expected = set() if job["metadata"]["name"] == "new-check" else {"9092/TCP"}
        assert reachable(api, "new", Source(labels)) == expected, labels

    # A release without a policy keeps its clients, and one under another policy gains none.
    older = chart_at(WITHOUT_POLICY.name, directory)
    selector = {"matchLabels": {"app.kubernetes.io/instance": "closed"},
                "matchExpressions": [{"key": "team", "operator": "DoesNotExist"}]}
    api("POST", POLICIES, metadata={"name": "own"}, spec={"podSelector": selector})
    for name in ("open", "closed"):
        apply(api, name, chart=older)
        apply(api, name, "", "--reuse-values")
    of_stranger = reachable(api, "open", STRANGER)
    assert of_stranger == network_policy.PORTS - network_policy.PEER_PORTS
    assert reachable(api, "closed", NEIGHBOR) == set()

    # The nodes on their machines' network would not reach those that have restarted.
    apply(api, "host", "hostNetwork=true", chart=older)
    assert "exposeWithoutLogin" in apply(api, "host", "", "--reuse-values", code=1)
    assert "repeat this upgrade" in apply(api, "host")
    assert "host-nodes" not in api.named(POLICIES)
    apply(api, "host")
    assert "host-nodes" in api.named(POLICIES)

"""What the Helm chart renders from its values, and which values it rejects."""

import re

import pytest
import yaml

from deployment import tools
from deployment.release import MANAGED, SECURE
from kit import commands, packages
from kit.binary import ROOT
from kit.kubernetes import HELM
from packager import CHART, VERSION

pytestmark = [pytest.mark.gate, pytest.mark.needs(tools.KUBERNETES)]

NODE_PORTS = f"{SECURE},external.firstNodePort=30095"


def render(*flags):
    """The objects by their kind and name."""
    text = commands.output(HELM, "template", "hw", CHART, *flags)
    return {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all(text) if it}


def pods(objects):
    """The pod templates by the name of their owner."""
    return {name: it["spec"]["template"] for (kind, name), it in objects.items()
            if kind in ("StatefulSet", "Deployment", "Job")}


def node(objects):
    return pods(objects)["hw"]["spec"]["containers"][0]


def from_file(directory, text):
    (directory / "values.yaml").write_text(text)
    return f"--values={directory}/values.yaml"


def test_wrong_values_are_rejected():
    for values in ("replicas=1", "racks.fromZones=true", SECURE, MANAGED, NODE_PORTS):
        packages.run([HELM, "lint", "--strict", CHART, "--set", values])
    for values, words in {
        "replica=4": "replica", "replicas=2": "no failure", "security.enabled=yes": "boolean",
        f"{SECURE},security.enabled=false": "need security", f"{SECURE},external.domain=": "domain",
        f"{MANAGED},monitoring.loginSecret=": "loginSecret", "config.node_id=1": "itself",
        f"{SECURE},replicas=13": "replicasMax", "storage.size=100": "size",
        "storage.journal.size=1": "size", "image.digest=latest": "digest", "userId=0": "userId",
        "resources.limits.cpu=null": "requests.cpu",
        r"podLabels.app\.kubernetes\.io/name=x": "itself",
        f"{SECURE},external.firstNodePort=32766": "within 30000",
        f"{SECURE},external.firstNodePort=9095": "within 30000",
        f"{NODE_PORTS},external.sourceRanges={{10.0.0.0/8}}": "does not protect",
    }.items():
        assert words in commands.output(HELM, "template", CHART, "--set", values, code=1), values


@pytest.mark.parametrize("written", [
    "journal_bytes: 67108864", "topic.retention.ms: 9223372036854775807", "topic.retention.ms: -1",
    "topic.retention.bytes: 9007199254740991", "topic.min.cleanable.dirty.ratio: 0.25",
    "balancer_mode: on", "pin_cores: true", "watchdog: false", "cores: 0",
])
def test_a_node_gets_a_value_as_it_was_written(args, directory, written):
    argument = "--set=" + written.replace(": ", "=")
    assert argument in node(render(from_file(directory, f"config:\n  {written}")))["args"]
    commands.output(args.binary, "serve", "--check", argument)


def test_every_key_that_takes_off_gets_it(directory):
    rows = (ROOT / "docs/configuration.md").read_text()
    keys = re.findall(r'(?m)^\| `(\w+)`.*"off"', rows)
    assert "peer_tls" in keys
    text = "config:\n" + "".join(f"  {key}: off\n" for key in keys)
    arguments = node(render(from_file(directory, text)))["args"]
    assert [key for key in keys if f"--set={key}=off" not in arguments] == []


def test_a_number_that_helm_has_rounded_is_rejected(directory):
    values = from_file(directory, "config:\n  topic.retention.ms: 9007199254740993")
    assert "in quotes" in commands.output(HELM, "template", CHART, values, code=1)


def test_all_pods_get_the_labels_the_digest_and_the_user():
    digest = "sha256:" + "0" * 64
    values = f"podLabels.team=trading,image.digest={digest},userId=1000700000"
    templates = pods(render(f"--set={values}"))
    assert {"hw", "hw-updater", "hw-drain"} <= templates.keys()
    for name, pod in templates.items():
        assert pod["metadata"]["labels"]["team"] == "trading", name
        assert pod["spec"]["containers"][0]["image"] == f"highwater:{VERSION}@{digest}", name
        assert pod["spec"]["securityContext"]["runAsUser"] == 1000700000, name


def test_the_nodes_and_the_helpers_have_annotations_of_their_own():
    objects = render("--set=podAnnotations.mesh=on,helperPodAnnotations.mesh=off")
    for name, pod in pods(objects).items():
        assert pod["metadata"]["annotations"]["mesh"] == ("on" if name == "hw" else "off"), name


def test_the_platform_may_assign_the_user():
    for name, pod in pods(render("--set=userId=assigned")).items():
        context = pod["spec"]["securityContext"]
        assert context["runAsNonRoot"] and not {"runAsUser", "fsGroup"} & context.keys(), name


def test_affinity_adds_to_one_pod_per_machine(directory):
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    machines = {required: {"nodeSelectorTerms": []}}
    affinity = {"nodeAffinity": machines, "podAntiAffinity": {required: [{"topologyKey": "room"}]}}
    templates = pods(render(from_file(directory, yaml.safe_dump({"affinity": affinity}))))

    of_nodes = templates["hw"]["spec"]["affinity"]
    keys = [term["topologyKey"] for term in of_nodes["podAntiAffinity"][required]]
    assert keys == ["room", "kubernetes.io/hostname"] and of_nodes["nodeAffinity"] == machines
    assert templates["hw-updater"]["spec"]["affinity"] == {"nodeAffinity": machines}


@pytest.mark.parametrize("none", ["0", "null", "0m"])
def test_without_a_cpu_limit_the_request_gives_the_cores(none):
    container = node(render(f"--set=resources.limits.cpu={none},resources.requests.cpu=4"))
    assert container["resources"] == {"limits": {"memory": "1Gi"}, "requests": {"cpu": 4}}
    (cores,) = (it for it in container["env"] if it["name"] == "HIGHWATER_CORES")
    assert cores["valueFrom"]["resourceFieldRef"]["resource"] == "requests.cpu"


def test_only_the_nodes_get_the_network_of_their_machine():
    specs = {name: it["spec"] for name, it in pods(render("--set=hostNetwork=true")).items()}
    assert [name for name, spec in specs.items() if spec.get("hostNetwork")] == ["hw"]
    assert specs["hw"]["dnsPolicy"] == "ClusterFirstWithHostNet"

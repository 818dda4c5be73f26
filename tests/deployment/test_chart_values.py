"""What the Helm chart renders from its values, and which values it rejects."""

import re

import pytest
import yaml

from deployment import network_policy, tools
from deployment.network_policy import Source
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
        "networkPolicy.clients=everyone": "clients", "ipFamily=6": "ipFamily",
        "monitoring.enabled=true": "monitoring.namespace",
        f"{SECURE},hostNetwork=true,networkPolicy.clients=namespace": "no effect",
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
    assert templates.keys() == {"hw", "hw-updater"}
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
    objects = render("--set=hostNetwork=true,security.enabled=true")
    specs = {name: it["spec"] for name, it in pods(objects).items()}
    assert [name for name, spec in specs.items() if spec.get("hostNetwork")] == ["hw"]
    assert specs["hw"]["dnsPolicy"] == "ClusterFirstWithHostNet"


@pytest.mark.parametrize(("values", "words"), [
    ("hostNetwork=true", "security.enabled is false"),
    (f"{SECURE},hostNetwork=true,config.listen=0.0.0.0:9092", "listen"),
    (f"{SECURE},hostNetwork=true,config.peer_tls=accept", "peer_tls is accept"),
    (f"{SECURE},hostNetwork=true,config.ops_login=false", "ops_login"),
    ((f"{SECURE},hostNetwork=true,extraEnv[0].name=HIGHWATER_LISTENER_OWN_PROTOCOL,"
      "extraEnv[0].value=SSL"), "listener OWN"),
    (rf"{SECURE},config.listener\.OUTSIDE\.protocol=PLAINTEXT", "listener OUTSIDE"),
    (rf"{NODE_PORTS},config.listener\.OUTSIDE\.protocol=PLAINTEXT", "listener OUTSIDE"),
])
def test_a_port_without_a_login_leaves_kubernetes_only_on_request(values, words):
    assert words in commands.output(HELM, "template", CHART, "--set", values, code=1)
    assert ("StatefulSet", "hw") in render(f"--set={values},security.exposeWithoutLogin=true")


@pytest.mark.parametrize("replicas", [1, 3])
def test_the_defaults_set_no_key_that_opens_a_node_or_deletes(replicas):
    container = node(render(f"--set=replicas={replicas}"))
    keys = {it.split("=")[1] for it in container["args"] if it.startswith("--set=")}
    of_members = {"cluster_name", "seeds", "peer_address"} if replicas > 1 else set()
    assert keys == {"advertised", "ops_hosts", "pin_cores"} | of_members
    variables = {it["name"] for it in container["env"]}
    assert variables == {"POD", "HIGHWATER_CORES", "HIGHWATER_IMAGE_CONFIG"}


@pytest.mark.parametrize(("protocol", "stays"), [("PLAINTEXT", True), ("SASL_PLAINTEXT", False)])
def test_the_open_port_stays_only_beside_open_listeners(protocol, stays):
    arguments = node(render(rf"--set=config.listener\.OWN\.protocol={protocol}"))["args"]
    assert ("--set=listen=0.0.0.0:9092" in arguments) == stays


def reachable(objects, source):
    return network_policy.reachable(objects["NetworkPolicy", "hw-nodes"], source)


@pytest.mark.parametrize("values", [
    "replicas=3", SECURE, "networkPolicy.clients=all", "networkPolicy.clients=none",
    "networkPolicy.clients[0].podSelector.matchLabels.app=shop",
])
def test_only_the_nodes_reach_the_peer_port(values):
    objects = render(f"--set={values}")
    nodes, updater = (pods(objects)[it]["metadata"]["labels"] for it in ("hw", "hw-updater"))
    selector = objects["NetworkPolicy", "hw-nodes"]["spec"]["podSelector"]
    assert network_policy.selects(selector, nodes)
    assert reachable(objects, Source(nodes)) >= network_policy.PEER_PORTS
    assert "9644/TCP" in reachable(objects, Source(updater))

    other_release = nodes | {"app.kubernetes.io/instance": "other"}
    for source in (Source(updater), Source({"app": "shop"}), Source(other_release),
                   Source(nodes, "elsewhere")):
        assert not reachable(objects, source) & network_policy.PEER_PORTS, source


@pytest.mark.parametrize("replicas", [1, 3])
def test_an_open_release_admits_only_its_namespace(replicas):
    objects = render(f"--set=replicas={replicas}")
    assert reachable(objects, Source({})) >= {"9092/TCP", "9644/TCP"}
    assert reachable(objects, Source({}, "elsewhere")) == set()


def test_prometheus_reaches_only_the_http_port():
    objects = render("--set=monitoring.enabled=true,monitoring.namespace=metrics")
    assert reachable(objects, Source({}, "metrics")) == {"9644/TCP"}
    assert reachable(objects, Source({}, "elsewhere")) == set()


def test_a_secure_release_admits_all_clients_unless_they_are_listed():
    stranger = Source({}, "elsewhere")
    assert reachable(render(f"--set={SECURE}"), stranger) >= {"9094/TCP", "9095/TCP", "9644/TCP"}
    limited = render(f"--set={SECURE},networkPolicy.clients=namespace")
    assert reachable(limited, stranger) == {"9095/TCP"}


@pytest.mark.parametrize("values", [
    "networkPolicy.enabled=false", f"{SECURE},hostNetwork=true", f"{SECURE},replicas=1",
])
def test_no_policy_is_made_where_it_could_close_nothing(values):
    assert ("NetworkPolicy", "hw-nodes") not in render(f"--set={values}")


def test_every_version_of_external_dns_finds_the_name():
    annotations = render("--set", SECURE)["Service", "hw-0-outside"]["metadata"]["annotations"]
    names = {annotations[f"external-dns{it}.kubernetes.io/hostname"] for it in ("", ".alpha")}
    assert [name.partition(".")[0] for name in names] == ["hw-0"]


@pytest.mark.parametrize("values", [
    "replicas=1", SECURE, NODE_PORTS, r"config.listener\.OWN\.protocol=PLAINTEXT",
])
@pytest.mark.parametrize(("chosen", "family", "foreign"), [
    ("", "IPv4", "[::]"), ("IPv4", "IPv4", "[::]"), ("IPv6", "IPv6", "0.0.0.0"),
])
def test_all_addresses_have_the_chosen_family(values, chosen, family, foreign):
    """A kernel without IPv6 cannot listen on [::], so the default must not name it."""
    objects = render(f"--set={values},ipFamily={chosen}")
    assert foreign not in str(objects)
    services = [it["spec"] for (kind, _), it in objects.items() if kind == "Service"]
    assert {tuple(it["ipFamilies"]) for it in services} == {(family,)}

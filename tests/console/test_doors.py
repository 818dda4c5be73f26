"""The endpoint is as closed as the cluster's listeners, and an open console needs a token."""

import base64
import json
import re
import tarfile
from argparse import Namespace
from pathlib import Path

import pytest

from console.test_guards import Api, routes
from kit import commands, machine
from kit.binary import ROOT
from kit.browser import browse
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.secure import PASSWORD
from kit.server import Server
from kit.waiting import until
from suite import needs

pytestmark = pytest.mark.middle

PROBES = ("/health", "/ready", "/in-sync")
RECORDS = {"topic": "secret", "partition": 0, "from": 0, "limit": 1}
BASIC = {"Authorization": "Basic " + base64.b64encode(f"admin:{PASSWORD}".encode()).decode()}
PROXY_HEADERS = ("Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Port", "X-Forwarded-Proto",
                 "X-Real-IP", "True-Client-IP", "CF-Connecting-IP", "X-Envoy-External-Address")


def statuses(api: Api) -> set[int]:
    """Of every route that can be read, except the probes, which must give nothing but success."""
    described = json.loads((ROOT / "engine/ops/openapi.json").read_text())["paths"]
    paths = [it for it in described if "get" in described[it] and it not in PROBES]
    for probe in PROBES:
        until(lambda probe=probe: api("GET", probe) == (200, "{}"), f"{probe} has only a status")
    fields = {path: fields for method, path, fields in routes() if method == "GET"}
    return {api("GET", re.sub("{.*", "secret", it), **fields.get(it, {}))[0] for it in paths}


def with_logins(args: Namespace, path: Path, *sets: str) -> Highwater:
    """A node with an open listener and one that needs a password."""
    (path / "user.json").write_text(json.dumps({"name": "admin", "password": PASSWORD}))
    (path / "admin.properties").write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
        f"sasl.username=admin\nsasl.password={PASSWORD}\n")
    return Highwater(args.binary, path / "data", cores=1, sets=[
        "listener.S.address=127.0.0.1:0", "listener.S.protocol=SASL_PLAINTEXT",
        f"first_user_file={path}/user.json", *sets])


def bundled(file: Path) -> dict[str, str]:
    with tarfile.open(file) as archive:
        return {it.name.partition("/")[2]: part.read().decode(errors="replace")
                for it in archive if (part := archive.extractfile(it))}


def test_a_listener_with_logins_closes_every_route(args: Namespace, path: Path) -> None:
    with with_logins(args, path) as node:
        assert statuses(Api(node.operations)) == {401}
        assert Api(node.operations)("GET", "/")[0] == 200, "a stranger gets the login page"
        assert not node.token and not (path / "data/console-token").exists()

        # A password must not have reached a proxy in the clear.
        proxied = BASIC | {"X-Forwarded-For": "192.0.2.1"}
        assert statuses(Api(node.operations, proxied)) == {403}
        for headers in (BASIC, proxied | {"X-Forwarded-Proto": "https"}):
            api = Api(node.operations, headers)
            assert api("GET", "/metrics")[0] == api("GET", "/v1/cluster")[0] == 200


def test_only_an_explicit_setting_opens_the_metrics(args: Namespace, path: Path) -> None:
    (path / "node.toml").write_text("ops_login = false\n")
    commands.output(args.binary, "serve", "--check", "-c", path / "node.toml")
    said = commands.output(args.binary, "serve", "--check", "--set=ops_login=no", code=1)
    assert 'ops_login is "no"; allowed is "auto", "true", "false"' in said, said
    with with_logins(args, path, "ops_login=false") as node:
        api = Api(node.operations)
        assert api("GET", "/metrics")[0] == 200 and api.statuses() == {401}
        assert json.loads(api("GET", "/v1/config")[1])["ops_login"] is False


def test_top_and_the_bundle_log_in_over_loopback(args: Namespace, path: Path) -> None:
    secure = f"127.0.0.1:{machine.free_port()}"
    with with_logins(args, path, f"listener.S.address={secure}") as node:
        view = commands.output(args.binary, "top", "--json", "-d", "100ms", "--command-config",
                               path / "admin.properties", address=secure)
        assert not json.loads(view)["problems"]

        def run(*words: object) -> str:
            return str(commands.output(args.binary, *words, address=node.address))

        # Through the open listener, the command has a login only for the endpoint.
        (problem,) = json.loads(run("top", "--json", "-d", "100ms"))["problems"]
        assert "401" in problem and "--ops-config" in problem, problem
        login = ("--ops-config", path / "admin.properties")
        assert not json.loads(run("top", "--json", "-d", "100ms", *login))["problems"]
        run("debug", "bundle", "-o", path / "bundle.tgz", "--log", "/dev/null", *login)
        parts = bundled(path / "bundle.tgz")
        assert any("highwater_ready 1" in parts[it] for it in parts if it.endswith("/metrics"))


def test_the_cluster_closes_the_endpoints_of_all_its_nodes(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path) as cluster:
        def wait_for(status: int) -> None:
            for node in cluster.nodes.values():
                until(lambda node=node: Api(node.operations)("GET", "/metrics")[0] == status,
                      f"the metrics have the status {status}")
                assert status == 200 or statuses(Api(node.operations, node.token)) == {status}

        for mode, status in (("audit", 401), ("off", 200)):
            commands.output(args.binary, "config", "set", "--all-brokers",
                            f"authorization.mode={mode}", address=cluster.address)
            wait_for(status)

        cluster[3].stop()
        cluster[3].sets = [*cluster[3].sets, "ops_login=true"]
        cluster.start_again([3])
        wait_for(401)


def test_every_route_checks_the_host(args: Namespace) -> None:
    with running(args) as node:
        for header in ({"Host": "other.example"}, {"X-Forwarded-Host": "other.example"},
                       {"Forwarded": "host=other.example"}):
            api = Api(node.operations, node.token | header)
            assert statuses(api) == {403}, header
            assert re.search("other.example.*ops_hosts", api("GET", "/metrics")[1])
    with running(args, sets=["ops_hosts=proxy.example"]) as node:
        for host in ("proxy.example", "localhost:1", "192.0.2.1", "[::1]:9644"):
            assert Api(node.operations, {"Host": host})("GET", "/metrics")[0] == 200, host


def test_a_request_through_a_proxy_is_not_local(args: Namespace) -> None:
    with running(args) as node:
        for name in PROXY_HEADERS:
            api = Api(node.operations, node.token | {name: "x"})
            status, text = api("POST", "/v1/cluster/topics", topic="t")
            assert status == 403 and name.lower() in text, text
            assert api("GET", "/v1/cluster/records", **RECORDS)[0] == 403, name


def test_records_and_changes_need_the_token_of_this_start(args: Namespace, path: Path) -> None:
    file = path / "data/console-token"
    with Highwater(args.binary, path / "data", cores=1, sets=["log_level=debug"]) as node:
        first, (token,) = node.token, node.token.values()
        assert file.read_text() == f"{token}\n" and file.stat().st_mode & 0o077 == 0
        owner = Api(node.operations, first)
        assert owner("POST", "/v1/cluster/topics", topic="secret")[0] == 200
        for headers in ({}, {"Highwater-Token": ""}, {"Highwater-Token": token[:-1]}):
            stranger = Api(node.operations, headers)
            assert stranger.statuses("POST", "DELETE") == {403}
            status, text = stranger("GET", "/v1/cluster/records", **RECORDS)
            assert status == 403 and "console-token" in text, text
            assert stranger("GET", "/v1/cluster/topics")[0] == 200

        (path / "log").write_text("".join(node.log))
        commands.output(args.binary, "debug", "bundle", "-o", path / "bundle.tgz",
                        "--log", path / "log", address=node.address)
        parts = bundled(path / "bundle.tgz")
        assert "console on" in parts["local/log-1"] and any("v1/config" in it for it in parts)
        assert not [name for name, text in parts.items() if token in text]
        assert token not in owner("GET", "/v1/config")[1] + owner("GET", "/v1/node")[1]
        assert [it for it in node.log if token in it] == [node.ready_line]

        node.stop()
        assert not file.exists()
        node.start_again()
        for headers, status in ((first, 403), (node.token, 200)):
            api = Api(node.operations, headers)
            assert api("POST", "/v1/cluster/topics", topic="later")[0] == status


def test_each_node_of_dev_prints_a_token_for_the_whole_cluster(args: Namespace) -> None:
    with Server([args.binary, "dev", "--nodes", "3", "--port", "0"]) as dev:
        dev.line(lambda it: "Ctrl-C" in it, 30, "greet")
        printed = re.findall(r"console on (\S+)/#token=(\w+)", "".join(dev.log))
        assert len({token for _, token in printed}) == 3, dev.log
        (address, token), (_, other) = printed[:2]
        owner = Api(address, {"Highwater-Token": token})
        assert owner("POST", "/v1/cluster/topics", topic="secret", partitions=3)[0] == 200
        for partition in range(3):
            until(lambda at=partition: owner("POST", "/v1/cluster/records", topic="secret",
                                             partition=at, value="kept")[0] == 200, "a leader")
            fields = RECORDS | {"partition": partition}
            (record,) = json.loads(owner("GET", "/v1/cluster/records", **fields)[1])["records"]
            assert base64.b64decode(record["value"]["base64"]) == b"kept"
            for headers in ({}, {"Highwater-Token": other}):
                assert Api(address, headers)("GET", "/v1/cluster/records", **fields)[0] == 403


@pytest.mark.needs(*needs.BROWSER)
def test_the_page_asks_for_the_token_and_hides_it(args: Namespace) -> None:
    with running(args) as node, browse(node.operations) as it:
        for words in (("topic", "create", "t"), ("produce", "t", "-m", "salary")):
            commands.output(args.binary, *words, address=node.address)
        it.open("topics/records", topic="t")
        it.shows("read-only", "console-token")
        it.press("Enter token")
        it.submit("Use token", token="0" * 32)
        it.shows("not the node's present token")
        it.audit("token")
        it.submit("Use token", token=node.console)
        it.shows("salary")

        it.page.evaluate("localStorage.clear()")
        it.page.goto(node.console)
        it.page.wait_for_url(f"{node.operations}/")
        it.open("topics/records", topic="t")
        it.shows("salary")
        assert not it.page.context.cookies(), "other ports of the host would get a cookie"

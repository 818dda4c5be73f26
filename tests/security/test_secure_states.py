"""Every API and route, as a deleted user and as one without rights, at a node in every state."""

import base64
import contextlib
import http.client
import json
import re
import shutil
import threading
from argparse import Namespace
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from signal import SIGCONT, SIGSTOP

import pytest

from kit import commands, logins, machine
from kit.connection import Connection
from kit.messages import SCHEMAS, call, errors, values
from kit.secure import PASSWORD, SecureCluster
from kit.waiting import until
from security.requests import BEFORE_LOGIN, filled, populate, probe, set_password
from security.setup import CLUSTER_DENIED, SETTINGS

pytestmark = pytest.mark.middle

PROBES = ("/health", "/ready", "/in-sync")
OPENAPI = Path(__file__).resolve().parents[2] / "engine/ops/openapi.json"
GRANT = {"principal": "User:nobody", "host": "*", "resource_type": "Topic", "name": "*",
         "pattern_type": "Literal", "operation": "All", "permission": "Allow"}
PATIENT = ("node_timeout_ms=3000", "controller_election_timeout_ms=1000")


class Scene:
    """Three nodes. Node 3 is the one under test, and `leaver` has every right."""

    def __init__(self, cluster: SecureCluster, *sets: str) -> None:
        self.cluster, self.site, self.third = cluster, cluster.site, cluster[3]
        self.ops = f"{self.third.host}:{machine.free_port()}"
        # Node 3 may get other super users.
        self.site.allow("admin", "all", "--cluster", "--topic=*", "--group=*",
                        "--transactional-id=*")
        self.third.stop()
        self.third.sets = [*self.third.sets, f"ops_listen={self.ops}", *sets]
        self.third.start_again()
        self.wait_until_whole()
        for name in ("hidden", "exists"):
            populate(self.site, name)
        for name in ("nobody", "leaver"):
            self.site.create_user(name)
        self.site.allow("leaver", "all", "--cluster", "--topic=*", "--group=*")
        until(lambda: "hidden" in self.http("leaver", "GET", "/v1/topics")[1], "leaver's rights")
        listed = call(self.site.log_in(), "Metadata", 12, topics=[{"name": "hidden"}])
        (self.topic_id,) = values(listed, "topic_id")

    def wait_until_whole(self) -> None:
        self.third.attempt(lambda: self.site.admin("cluster", "status"), "be in sync", 120)

    def delete_leaver(self) -> None:
        def is_deleted() -> bool:
            rows = [{"name": "leaver", "mechanism": it} for it in (1, 2)]
            with self.site.log_in() as admin:
                call(admin, "AlterUserScramCredentials", 0, deletions=rows)
                return "leaver" not in str(call(admin, "DescribeUserScramCredentials", 0))

        until(is_deleted, "the user is deleted", 60)

    def state(self) -> list[str]:
        lines = ("acl list", "user list", "quota list", "config describe exists",
                 "config describe --all-brokers", "consume exists --from-beginning --exit-at-end")
        shown = "".join(self.site.admin(*it.split()) for it in lines).splitlines()
        topics = call(self.site.log_in(), "Metadata", 9)["topics"]
        shown += [f"{it['name']} {len(it['partitions'])}" for it in topics]
        # Without the last column, which is the lag in time.
        shown += [str(it.split()[:4]) for it in self.site.admin("group", "list").splitlines()]
        return [it for it in shown if not it.startswith("leaver")]

    def http(self, user: str, method: str, route: str) -> tuple[int, str]:
        password = self.site.settings["sasl.password"] if user == "admin" else PASSWORD
        login = base64.b64encode(f"{user}:{password}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        body = {"acls": GRANT, "topics": {"topic": "exists"}}.get(route.rpartition("/")[2], {})
        link = http.client.HTTPSConnection(self.ops, context=self.site.tls, timeout=30)
        with contextlib.closing(link):
            link.request(method, route, None if method == "GET" else json.dumps(body), headers)
            response = link.getresponse()
            return response.status, response.read().decode()

    def log_in(self, user: str) -> Connection:
        connection = logins.connect(self.third.address, self.site.tls)
        if errors(logins.plain(connection, user, PASSWORD)):
            raise PermissionError(user)
        return connection

    def every_route(self, user: str) -> set[int]:
        """The statuses, except those of the probes. Status 0 is a lost connection."""
        statuses = set()
        for route, methods in json.loads(OPENAPI.read_text())["paths"].items():
            for method in methods:
                try:
                    status, text = self.http(user, method.upper(), re.sub("{.*", "exists", route))
                except (OSError, http.client.HTTPException):
                    status, text = 0, ""
                assert "hidden" not in text and "exists" not in text, f"{user}, {route}: {text}"
                if route == "/v1/sso":
                    assert status in {0, 403, 503}, "single sign-on is off for everyone"
                # A session gives no right, and anyone may end theirs.
                elif route not in PROBES and (route != "/v1/session" or status > 400):
                    assert status in {0, 401, 403, 503}, f"{user}, {method} {route}: {status}"
                    statuses.add(status)
        return statuses

    def every_api(self, connect: Callable[[], Connection]) -> int:
        """Returns how many requests got a response, each of which is a denial."""
        answered, connection = 0, None
        for api in (it for it in SCHEMAS.values() if it.name not in BEFORE_LOGIN):
            try:
                connection = connection or connect()
                probe(connection, api, api.versions[-1], self.topic_id)
                answered += 1
            except OSError:
                connection = None
        return answered

    def everything(self, user: str) -> tuple[set[int], int]:
        return self.every_route(user), self.every_api(lambda: self.log_in(user))

    @contextlib.contextmanager
    def under_requests(self) -> Iterator[None]:
        stopping = threading.Event()

        def repeat(send: Callable[[str], object], user: str) -> None:
            while not stopping.wait(0.01):
                send(user)

        senders = (self.every_route, lambda user: self.every_api(lambda: self.log_in(user)))
        with ThreadPoolExecutor(4) as pool:
            sending = [pool.submit(repeat, it, user)
                       for it in senders for user in ("leaver", "nobody")]
            try:
                yield
            finally:
                stopping.set()
        for it in sending:
            it.result()

    @contextlib.contextmanager
    def frozen(self, *nodes: int) -> Iterator[None]:
        for node in nodes:
            self.cluster[node].process.send_signal(SIGSTOP)
        try:
            yield
        finally:
            for node in nodes:
                self.cluster[node].process.send_signal(SIGCONT)


@contextlib.contextmanager
def unchanged_cluster(args: Namespace, path: Path, *sets: str) -> Iterator[Scene]:
    common = [*SETTINGS, *PATIENT, "auto_create_topics=true"]
    with SecureCluster(args.binary, path, common) as nodes:
        scene = Scene(nodes, *sets)
        before = scene.state()
        yield scene
        scene.wait_until_whole()
        assert scene.state() == before, set(scene.state()) ^ set(before)


def test_a_node_that_starts_catches_up_or_is_empty(args: Namespace, path: Path) -> None:
    with unchanged_cluster(args, path) as scene:
        third = scene.third
        third.stop()
        scene.delete_leaver()
        report = commands.output(args.binary, "cluster", "recover", "--data-dir", third.data_dir)
        assert 'user "leaver"' in report and 'Allow "User:leaver"' in report, report
        third.ready = lambda _: None
        with scene.under_requests():
            with scene.frozen(1, 2):
                third.start_again()
                third.attempt(lambda: scene.http("admin", "GET", "/health"), "answer a probe", 60)
                until(lambda: "starting" not in scene.http("admin", "GET", "/metrics")[1], "cores")
                for user in ("leaver", "nobody", "admin"):
                    assert scene.everything(user) == ({503}, 0), user
                assert [scene.http("", "GET", it)[0] for it in PROBES] == [200, 503, 503]
            scene.wait_until_whole()
            third.stop()
            shutil.rmtree(third.data_dir)
            third.ready = None
            third.start_again()


def test_a_node_that_is_cut_off(args: Namespace, path: Path) -> None:
    with unchanged_cluster(args, path, "watchdog=false") as scene, contextlib.ExitStack() as stack:
        held = {user: [scene.log_in(user) for _ in SCHEMAS] for user in ("leaver", "nobody")}
        admin = logins.connect(scene.third.address, scene.site.tls)
        logins.plain(admin, "admin", scene.site.settings["sasl.password"])
        with scene.frozen(3):
            for node, lines in [(it, len(it.log)) for it in (scene.cluster[1], scene.cluster[2])]:
                node.line(lambda it: "node lost" in it and "core=0" in it, 60, "lose node 3", lines)
            scene.delete_leaver()
            stack.enter_context(scene.frozen(1, 2))
            lines = len(scene.third.log)
        until(lambda: "".join(scene.third.log[lines:]).count("(network partition)") > 1,
              "both cores know that they are cut off")
        assert "leaver" in str(call(admin, "DescribeUserScramCredentials", 0)), "it is not outdated"
        for user, connections in held.items():
            assert scene.every_api(connections.pop) == 0 and scene.everything(user) == ({503}, 0)
        assert scene.http("admin", "GET", "/metrics")[0] == 200
        deletion = filled(SCHEMAS["DeleteTopics"].request, 5, "exists", b"")
        assert "cut off" in str(call(admin, "DeleteTopics", 5, **deletion))
        with scene.under_requests():
            stack.close()
            scene.wait_until_whole()


def test_a_node_that_lags_without_knowing_it(args: Namespace, path: Path) -> None:
    with unchanged_cluster(args, path, "watchdog=false") as scene:
        connections, api = [scene.log_in("leaver") for _ in range(4)], SCHEMAS["DeleteTopics"]
        with scene.frozen(3):
            scene.delete_leaver()
            for it in connections:
                it.send(api.key, 5, api.body(5, filled(api.request, 5, "hidden", b"")))
        for it in connections:
            until(it.is_closed, "the deleted user's connection ends")


def check_drain_needs_alter(scene: Scene) -> None:
    def configure(api: str, **row: object) -> set[int]:
        resources = [{"resource_type": 4, "resource_name": "2", "configs": [row] if row else []}]
        return errors(call(scene.site.log_in("nobody"), api, 0, resources=resources))

    rest = {"name": "node.mode", "value": "maintenance"}
    scene.site.allow("nobody", "alter-configs", "--cluster")
    assert configure("IncrementalAlterConfigs", **rest) == {CLUSTER_DENIED}
    scene.site.admin("config", "set", "--broker=2", "node.mode=maintenance")
    assert configure("AlterConfigs") == {CLUSTER_DENIED}, "replacing all keys resumes the node"
    scene.site.admin("acl", "delete", "--user=nobody", "--yes")
    scene.site.allow("nobody", "alter", "--cluster")
    assert not configure("IncrementalAlterConfigs", name="node.mode", config_operation=1)
    scene.site.admin("acl", "delete", "--user=nobody", "--yes")


def test_a_node_with_a_weaker_file(args: Namespace, path: Path) -> None:
    with unchanged_cluster(args, path, "authorization_mode=off", "super_users=User:x") as scene:
        site, third = scene.site, scene.third
        assert set_password(scene.log_in("leaver"), "admin", "mine") == {CLUSTER_DENIED}
        metrics = scene.http("leaver", "GET", "/metrics")[1]
        assert "authorization_mode 2" in metrics and "authorization_mode_conflict 1" in metrics
        question = ("acl", "check", "--user=admin", "--operation=alter", "--cluster")
        for shown in (
            site.admin("cluster", "status"), site.admin("config", "describe", "--all-brokers"),
            site.admin(*question), "".join(third.log), scene.http("leaver", "GET", "/health")[1],
            scene.http("leaver", "GET", "/v1/config")[1],
            commands.output(args.binary, "doctor", "--data-dir", third.data_dir),
        ):
            assert "off on node 3" in shown, shown
        check_drain_needs_alter(scene)
        scene.delete_leaver()
        until(lambda: scene.http("leaver", "GET", "/metrics")[0] == 401, "node 3 knows it")
        assert scene.everything("leaver") == ({401}, 0)
        assert scene.everything("nobody") == ({403}, len(SCHEMAS) - len(BEFORE_LOGIN))
        site.admin("config", "set", "--all-brokers", "authorization.mode=audit")
        until(lambda: "audit is weaker" in site.admin("cluster", "status"), "the finding")
        site.admin("config", "unset", "--all-brokers", "authorization.mode")
    commands.output(args.binary, "cluster", "recover", "--data-dir", third.data_dir, "--execute")
    third.start_again()
    with third:
        assert not call(scene.log_in("nobody"), "Metadata", 9)["topics"], "the recovery opened it"

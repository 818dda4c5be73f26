"""Each stock client and ours show every behaviour, as `test_client[SETUP-CLIENT-BEHAVIOUR]`.

The behaviours of one setup and client share their nodes and one run of the client's program.

TEST_BOOTSTRAP=HOST:PORT    the setups `standalone` and `consumer` use this running broker instead
"""

import contextlib
import os
from unittest import mock

import pytest

from clients import behaviours, compacted, disturbances, install
from clients.behaviours import CLIENTS, COMPACTED, LOG_VERIFY
from clients.either_broker import SETTINGS, TimelyHighwater
from clients.program import NEEDS, PREFIX, Program
from kit import commands, machine, procedures
from kit.cluster import Cluster
from kit.secure_clients import METHODS, ClientCluster
from suite import needs

IN_CI = ("confluent", "kafka-python", "aiokafka", "java", "highwater")
# The clients of each setup. README.md describes the setups.
SETUPS = {
    "standalone": CLIENTS,
    "epoll": ("kcat", *IN_CI),
    "consumer": behaviours.CONSUMER_PROTOCOL,
    "cluster": CLIENTS,
    "kills": CLIENTS,
    "changes": CLIENTS,
    "sasl": CLIENTS,
    "mtls": ("confluent", "java", "highwater"),
    "oauth": ("confluent", "java", "highwater"),
}
DISTURBANCES = {"kills": disturbances.kill_next, "changes": disturbances.change_members}
# With KIP-848 the broker sets what classic members set themselves.
SESSIONS = ("group_consumer_session_timeout_ms=6000", "group_consumer_heartbeat_interval_ms=300")


def cases(setup, client):
    wanted = [*NEEDS.get(client, ()), *[needs.OPENSSL] * (setup in METHODS)]
    marks = [pytest.mark.needs(*wanted), pytest.mark.xdist_group(f"{setup}-{client}")]

    for name in behaviours.owed_by(client):
        if setup == "consumer" and name not in behaviours.OF_GROUPS:
            continue
        if setup in DISTURBANCES and name in (*behaviours.QUIET, *behaviours.UNREPLICATED):
            continue

        is_in_ci = setup == "standalone" and client in IN_CI and name in behaviours.QUICK
        tier = pytest.mark.middle if is_in_ci else pytest.mark.gate
        yield pytest.param(setup, client, name, marks=[tier, *marks])


class Run(contextlib.ExitStack):
    """The nodes and the program of the setup and client that are being tested."""

    current = None
    is_recovering = False

    def begin(self, binary, setup, client, selected):
        self.close()
        self.current, self.is_ready = (setup, client), False
        # A secure cluster replaces the trusted certificates, so downloads come first.
        install.install({client} & install.INSTALLERS.keys())

        # The programs get their settings from the environment, also those of a secure cluster.
        self.enter_context(mock.patch.dict(os.environ))
        os.environ["GROUP_PROTOCOL"] = "consumer" if setup == "consumer" else "classic"
        directory = self.enter_context(machine.directory("interop"))
        self.running = self.enter_context(contextlib.ExitStack())
        broker = self.start(binary, setup, directory)
        address = broker.address if broker else os.environ["TEST_BOOTSTRAP"]

        if COMPACTED in selected:
            os.environ.update(compacted.create(address, directory.name))

        # A behaviour that may be retried needs a process of its own.
        self.program = Program(client, address, () if setup in DISTURBANCES else selected)
        if setup in DISTURBANCES:
            os.environ["DISTURBED"] = "1"
            self.cluster = broker
            self.running.enter_context(
                disturbances.repeating(DISTURBANCES[setup], broker, self.needs_calm)
            )
        self.running.callback(self.program.close)
        self.is_ready = True

    def start(self, binary, setup, directory):
        self.nodes, sets = [], [*SETTINGS, *SESSIONS]
        if setup in ("standalone", "consumer") and "TEST_BOOTSTRAP" in os.environ:
            return None

        # For `log verify`.
        os.environ["KEEP_TOPICS"] = "1"
        if setup in ("standalone", "consumer", "epoll"):
            command = [*needs.EPOLL.wrapper(), binary] if setup == "epoll" else ()
            self.nodes = [TimelyHighwater(binary, directory, sets=sets, command=command)]
            return self.running.enter_context(self.nodes[0])

        if setup in METHODS:
            cluster = ClientCluster(binary, directory, sets=sets, method=setup)
        else:
            cluster = Cluster(binary, directory, sets=sets)
        self.nodes = list(cluster.nodes.values())
        return self.running.enter_context(cluster)

    def needs_calm(self):
        return self.is_recovering or self.program.running_s() > disturbances.DISTURBED_S

    def recover(self):
        """Without this wait, all retries could fail within one failover."""
        self.is_recovering = True
        try:
            procedures.wait_until_whole(self.cluster)
        finally:
            self.is_recovering = False

    def stop_and_verify(self):
        """Also fails if a disturbance has failed, or a node does not stop in good order."""
        self.current = None
        self.running.close()

        reports = [commands.verify_undamaged(node.binary, node.data_dir) for node in self.nodes]
        # Every node of a cluster has a replica of everything.
        rows = [row for row in reports[0].told if row["type"] == "partition"]
        records = [row["records"] for row in rows if f"topics/{PREFIX}-" in row["directory"]]
        assert sum(records) > 0


@pytest.fixture
def _restore_environment():
    """Overrides the suite's fixture, because a `Run` keeps its variables over many tests."""


@pytest.fixture(scope="module")
def shared_run():
    with Run() as shared:
        yield shared


@pytest.fixture
def run(request, args, shared_run, setup, client):
    if shared_run.current != (setup, client):
        # --resume marks the tests that it leaves out.
        tests = [
            item.callspec.params for item in request.session.items
            if item.path == request.path and not item.get_closest_marker("skip")
        ]
        names = [it["behaviour"] for it in tests if (it["setup"], it["client"]) == (setup, client)]
        shared_run.begin(args.binary, setup, client, [it for it in names if it != LOG_VERIFY])

    assert shared_run.is_ready, "the setup has failed in an earlier test"
    return shared_run


@pytest.mark.parametrize(
    ("setup", "client", "behaviour"),
    [case for setup in SETUPS for client in SETUPS[setup] for case in cases(setup, client)],
)
def test_client(run, setup, behaviour):
    if behaviour == LOG_VERIFY and not run.nodes:
        pytest.skip("the files of TEST_BOOTSTRAP are unknown")

    # `log verify` needs records also when no other behaviour is selected.
    name = "acks-all" if behaviour == LOG_VERIFY else behaviour
    if setup in DISTURBANCES:
        run.program.check_with_retries(name, run.recover)
    else:
        # Without its nodes, every remaining behaviour would wait for its time limit.
        assert [node.output.tail() for node in run.nodes if not node.is_running()] == []
        run.program.check(name)

    if behaviour == LOG_VERIFY:
        run.stop_and_verify()

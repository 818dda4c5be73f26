"""The node of one scenario, with its users and topics."""

import base64
import contextlib
import functools
import json
import random
import re
import urllib.error
import urllib.request
from dataclasses import dataclass

from kit.messages import call, errors, values
from kit.records import record_batch
from kit.secure import PASSWORD, SecureNode, Site
from kit.waiting import until
from security.requests import set_password

from . import requests
from .client import TIMEOUT_S, Client, concurrently
from .requests import Request

# The users. The operator is a super user, and writes the records that careless clients read.
OPERATOR, BYSTANDER, NEWCOMER, CARELESS = "operator", "shop", "newcomer", "careless"
# The topics of careless clients. Only scenarios that need the second one create it.
EVENTS, HISTORY = "careless-events", "careless-history"
PARTITIONS, HISTORY_BATCHES, BATCH_BYTES = 16, 16, 500_000
CLIENTS = 20
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "1", "segment.ms": "200"}
TOPIC, GROUP, TRANSACTIONAL_ID, GROUP_CONFIG = 2, 3, 5, 32
PREFIXED, ALL, ALLOW = 4, 2, 3


@dataclass(frozen=True)
class Variant:
    shards: int
    has_tls: bool
    scale: int = 1
    users: int = 1

    def __str__(self) -> str:
        transport = "tls" if self.has_tls else "plain"
        return f"shards{self.shards}-{transport}-scale{self.scale}-users{self.users}"

    @property
    def memory_bytes(self) -> int:
        return (400 + 112 * self.shards) << 20


@functools.cache
def large_batch() -> bytes:
    return record_batch([random.randbytes(BATCH_BYTES)])


class Metrics:
    """One scrape."""

    def __init__(self, text: str) -> None:
        self.rows = re.findall(r"^highwater_(\w+)\{(.*)\} (\S+)$", text, re.MULTILINE)

    def total(self, name: str, *parts: str) -> int:
        """The sum of the series whose labels contain all these parts."""
        return sum(int(float(value)) for found, labels, value in self.rows
                   if found == name and all(part in labels for part in parts))

    def used_share(self, bound: str) -> float:
        label = f'bound="{bound}"'
        return self.total("bound_used", label) / self.total("bound_limit", label)

    def held_by_careless(self, resource: str) -> int:
        return self.total("party_held", f'party="User:{CARELESS}', f'resource="{resource}"')


class Stage:
    def __init__(self, site: Site, node: SecureNode, variant: Variant) -> None:
        self.site, self.node, self.variant = site, node, variant
        self.port = site.port if variant.has_tls else site.port + 2
        self.users = [f"{CARELESS}{number}" for number in range(variant.users)]
        # Closing it ends the careless clients.
        self.careless = contextlib.ExitStack()
        self.fed_batches = 0

        with site.log_in() as admin:
            for user in (OPERATOR, BYSTANDER, NEWCOMER, *self.users):
                assert not set_password(admin, user, PASSWORD, 256)
            prefixes = {BYSTANDER: BYSTANDER, NEWCOMER: BYSTANDER}
            prefixes |= dict.fromkeys(self.users, CARELESS)
            acls = [
                {"resource_type": kind, "resource_name": prefix, "pattern_type": PREFIXED,
                 "principal": f"User:{user}", "host": "*", "operation": ALL,
                 "permission_type": ALLOW}
                for user, prefix in prefixes.items() for kind in (TOPIC, GROUP, TRANSACTIONAL_ID)]
            assert not errors(call(admin, "CreateAcls", 3, creations=acls))

        self.operator = self.connect(OPERATOR)
        self.events_id = self.create_topic(EVENTS, PARTITIONS)
        for kind in (0, 1):
            self.operator.ask(Request("FindCoordinator", 4, key_type=kind, coordinator_keys=["a"]))

    def connect(self, user: str) -> Client:
        tls = self.site.tls if self.variant.has_tls else None
        return Client(self.port, tls, user, is_remote=user in self.users)

    def clients(self, count: int = CLIENTS) -> list[Client]:
        """So many careless clients for each unit of the scale, divided among the careless users."""
        users = (self.users[at % len(self.users)] for at in range(count * self.variant.scale))
        return [self.careless.enter_context(client) for client in concurrently(self.connect, users)]

    def create_topic(self, name: str, partitions: int, is_tiered: bool = False) -> bytes:
        """Returns the topic's id."""
        configs = [{"name": key, "value": value} for key, value in TIERED.items() if is_tiered]
        topic = {"name": name, "num_partitions": partitions, "replication_factor": 1,
                 "configs": configs}
        return next(values(self.operator.ask(Request("CreateTopics", 7, topics=[topic])), "_id"))

    def create_history(
        self, name: str = HISTORY, partitions: int = PARTITIONS, batches: int = HISTORY_BATCHES,
    ) -> bytes:
        """A topic whose records are only in the bucket. Returns its id."""
        topic_id = self.create_topic(name, partitions, is_tiered=True)
        request = requests.produce(name, range(partitions), large_batch())
        for _ in range(batches):
            self.operator.ask(request)

        def is_remote() -> bool:
            described = json.loads(self.site.admin("topic", "describe", name, "--json"))
            return list(values(described, "local_start")) == [batches] * partitions

        until(is_remote, f"the records of {name} leave the disk", 60, 0.25)
        return topic_id

    def start_at_earliest(self, *share_groups: str) -> None:
        configs = [{"name": "share.auto.offset.reset", "value": "earliest"}]
        resources = [{"resource_type": GROUP_CONFIG, "resource_name": group, "configs": configs}
                     for group in share_groups]
        self.operator.ask(Request("IncrementalAlterConfigs", 1, resources=resources))

    def feed(self) -> int:
        """Appends a large batch to each partition of EVENTS, and returns their offset."""
        for partitions in (range(PARTITIONS // 2), range(PARTITIONS // 2, PARTITIONS)):
            self.operator.ask(requests.produce(EVENTS, partitions, large_batch()))
        self.fed_batches += 1
        return self.fed_batches - 1

    def feeds_to_overflow(self) -> int:
        """How many calls of `feed` write clearly more than the tail caches hold."""
        return self.budget("tail_cache") // (PARTITIONS * BATCH_BYTES) + 4

    def get(self, route: str) -> str:
        login = base64.b64encode(f"admin:{self.site.settings['sasl.password']}".encode()).decode()
        request = urllib.request.Request(
            f"{self.node.operations}{route}", headers={"Authorization": f"Basic {login}"})
        try:
            with urllib.request.urlopen(request, context=self.site.tls, timeout=TIMEOUT_S) as page:
                return page.read().decode()
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{route} has status {error.code}: {error.read()!r}") from error

    def metrics(self) -> Metrics:
        return Metrics(self.get("/metrics"))

    def budget(self, pool: str = "") -> int:
        """The bytes that the node states for one pool, or for all."""
        stated = self.metrics().total("memory_budget_bytes", f'pool="{pool}')
        assert stated, f"the node states no budget for {pool!r}"
        return stated

"""The commands of docs/migration.md, from Apache Kafka into three nodes and back.

Two applications move one at a time, and then both return. librdkafka runs them, and compares the
clusters. Kafka 2.8 has TLS and ACLs, and so has its target.
"""

import contextlib
import itertools
import json
import re
import shlex
from dataclasses import dataclass, field

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from kit import apache_kafka, commands
from kit.binary import ROOT
from kit.cluster import Cluster
from kit.old_kafka import old_kafka
from kit.secure import PASSWORD, SecureCluster, Site
from kit.waiting import until
from mirrors.sites import SETS
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.JAVA_TOOLS)]

MANUAL = re.findall(r"^ *highwater (mirror .*?)(?: +#.*)?$",
                    (ROOT / "docs" / "migration.md").read_text(), re.MULTILINE)
LARGE = "max.message.bytes=4000000"


@dataclass
class Side:
    binary: str
    address: str
    # Those of an administrator's commands, and the settings of the applications.
    words: tuple = ()
    settings: dict = field(default_factory=dict)

    def run(self, *words, **options):
        return commands.output(self.binary, *words, *self.words, address=self.address, **options)

    def config(self, **more):
        named = {key.replace("_", "."): value for key, value in more.items()}
        return {"bootstrap.servers": self.address} | self.settings | named

    def send(self, topic, values, aborted=()):
        producer = Producer(self.config(transactional_id="shop", message_max_bytes=4_000_000,
                                        compression_type="none" if len(values) == 1 else "gzip"))
        producer.init_transactions(60)
        steps = ((aborted, producer.abort_transaction), (values, producer.commit_transaction))
        for batch, end in steps:
            producer.begin_transaction()
            for value in batch:
                producer.produce(topic, value, value[:20], headers={"origin": "shop"})
            assert producer.flush(60) == 0
            end(60)

    def read(self, topic, group=None):
        """To the end: from the offsets of a group, which then commits, or from the beginning."""
        config = self.config(group_id=group or "comparison", enable_auto_commit=False,
                             enable_partition_eof=True, auto_offset_reset="earliest")
        with contextlib.closing(Consumer(config)) as consumer:
            partitions = set(consumer.list_topics(topic, 60).topics[topic].partitions)
            assert partitions, topic
            if group:
                consumer.subscribe([topic])
            else:
                consumer.assign([TopicPartition(topic, it, -2) for it in partitions])

            records = []
            while partitions:
                it = consumer.poll(60)
                assert it is not None, f"{topic} has not ended"
                if not it.error():
                    records.append(it)
                    continue
                assert it.error().code() == KafkaError._PARTITION_EOF, it.error()
                partitions.discard(it.partition())
            if group and records:
                consumer.commit(asynchronous=False)
        return sorted(records, key=lambda it: (it.partition(), it.offset()))

    def contents(self, topic, has_offsets):
        return [(it.partition(), has_offsets and it.offset(), it.key(), it.value(), it.timestamp(),
                 it.headers()) for it in self.read(topic)]


class Shop:
    """Billing reads the orders, and writes an invoice for each. Audit reads the invoices."""

    def __init__(self):
        self.numbers, self.orders, self.audited = itertools.count(), [], []

    def order(self, side):
        values = [b"order %d" % next(self.numbers) for _ in range(50)]
        side.send("orders", values, aborted=[b"never"])
        self.orders += values

    def bill(self, side):
        side.send("invoices", [it.value() for it in side.read("orders", "billing")])

    def audit(self, side):
        self.audited += [it.value() for it in side.read("invoices", "audit")]


def migrate(old, new, source, credentials=(), access=()):
    """`source` is the address that the mirror uses."""
    unused = set(MANUAL)

    def manual(beginning, *more, code=0):
        (line,) = (it for it in MANUAL if re.fullmatch(f"mirror {beginning} -b \\$new", it))
        unused.discard(line)
        line = line.replace("$old", source).replace("$new", new.address).replace(" --watch", "")
        done = commands.run(new.binary, *shlex.split(line), *more, *new.words, limit_s=300)
        assert code in (None, done.returncode), f"{line}\n{done.stdout}{done.stderr}"
        return done

    def wait_for_the_copy():
        until(lambda: manual("verify kafka", *access, code=None).returncode == 0,
              lambda: manual("verify kafka", *access, code=None).stdout, 60, 0.5)
        until(lambda: old.contents("orders", True) == new.contents("orders", True), "the orders")

    shop = Shop()
    old.run("topic", "create", "orders", "-p3")
    old.run("topic", "create", "invoices", "-p2", "-c", "segment.bytes=1048576")
    for step in (shop.order, shop.bill, shop.audit, shop.order, shop.bill, shop.order):
        step(old)
    manual("create kafka .*", *credentials)
    wait_for_the_copy()
    manual("describe kafka --watch")

    # Billing and audit move, while the orders still come to Kafka.
    manual("promote kafka --topic invoices", "--yes", *access)
    assert old.contents("invoices", True) == new.contents("invoices", True)
    for _ in range(2):
        shop.order(old)
        wait_for_the_copy()
        shop.bill(new)
    shop.audit(new)

    manual("promote kafka --dry-run", *access)
    manual("promote kafka", "--yes", *access)
    assert old.contents("orders", True) == new.contents("orders", True)
    new.run("topic", "add-partitions", "orders", "--total=4")
    new.run("topic", "create", "shop-photos", "-c", LARGE)
    new.send("shop-photos", [b"x" * 3_000_000])
    for step in (shop.order, shop.bill, shop.order):
        step(new)

    # Both groups return with records left to read.
    manual("rollback kafka --dry-run", *access)
    manual("rollback kafka", "--yes", *access)
    again = json.loads(manual("rollback kafka", "--yes", "--json", *access).stdout)
    assert again["complete"] and not any(it["copied"] for it in again["partitions"]), again
    for topic in ("orders", "invoices", "shop-photos"):
        assert old.contents(topic, False) == new.contents(topic, False), topic
    for step in (shop.order, shop.bill, shop.audit):
        step(old)
    assert sorted(shop.audited) == sorted(shop.orders)
    assert not unused


def test_applications_move_from_kafka_4_and_return(args, directory):
    apache_kafka.fetch()
    with (apache_kafka.ApacheKafka(directory / "kafka") as kafka,
          Cluster(args.binary, directory, sets=SETS) as cluster):
        migrate(Side(args.binary, kafka.address), Side(args.binary, cluster.address), kafka.address)


def test_applications_move_from_a_secure_kafka_2_and_return(args, directory):
    def allow(user, operations, resource):
        old.run("acl", "create", "--user", user, "--operation", operations, resource)

    site = Site(args.binary, directory / "kafka" / "site")
    file = directory / "kafka.properties"
    file.write_text(f"{site.tls_properties().read_text()}ssl.keystore.type=PEM\n"
                    f"ssl.keystore.location={site.certificate('copier')}\n")
    identity = str(site.certificate("shop"))

    with (old_kafka(directory / "kafka", site) as kafka,
          SecureCluster(args.binary, directory, [*SETS, f"mirror_dir={directory}"]) as cluster):
        old = Side(args.binary, kafka.address, settings={
            "bootstrap.servers": site.address, "security.protocol": "SSL",
            "ssl.ca.location": str(site.authority), "ssl.certificate.location": identity,
            "ssl.key.location": identity,
        })
        new = Side(args.binary, cluster.site.address, ("--command-config", cluster.site.properties),
                   cluster.site.settings | {"sasl.username": "shop", "sasl.password": PASSWORD})
        cluster.site.create_user("shop")
        allow("shop", "read,write", "--topic=*")
        allow("shop", "read", "--group=*")
        allow("shop", "write", "--transactional-id=shop")
        allow("copier", "read,write,create,alter,describe-configs,alter-configs", "--topic=*")

        # The source hides the groups from this user, and says nothing.
        access, credentials = [f"--source-config={file}"], [f"--credentials={file.name}", "--acls"]
        old.run("topic", "create", "trial")
        for words in (("create", "--source", site.address, credentials[0]),
                      ("promote", "--dry-run", *access)):
            done = commands.run(args.binary, "mirror", *words, "blind", *new.words)
        assert done.returncode == 1 and "groups that the mirror's user cannot see" in done.stdout
        new.run("mirror", "delete", "blind", "--yes", "--accept-loss")
        for side in (old, new):
            side.run("topic", "delete", "trial", "--yes")

        allow("copier", "read", "--group=*")
        allow("copier", "describe,idempotent-write", "--cluster")
        migrate(old, new, site.address, credentials, access)
        limit = new.run("config", "describe", "orders", "--all")
        assert re.search(rf"message.timestamp.after.max.ms +{2**63 - 1}", limit), limit

"""Java and librdkafka get their rights from a group, and lose them while they run."""

import contextlib
import re
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kit import commands, environments, packages
from kit.binary import ROOT
from kit.kerberos import Kdc
from kit.openid_provider import Provider
from kit.secure import PASSWORD, SecureCluster
from kit.secure_clients import JAVA
from kit.server import Server
from kit.token_issuer import TokenIssuer
from kit.waiting import until
from suite import needs

from .authority import CA, LEAF, issue, revocation_list, store
from .endpoint import metric
from .setup import SETTINGS

pytestmark = [
    pytest.mark.gate,
    pytest.mark.needs(needs.KERBEROS, needs.NPM, needs.KCAT, needs.OPENSSL, *needs.JAVA),
]

Settings = dict[str, object]


class Rounds(Server):
    NAME, READY = "Rounds.java", re.compile("^round")

    def expect_progress(self) -> None:
        before = self.log.count("round\n")
        until(lambda: self.log.count("round\n") > before + 3, self.output.tail)


class Company(SecureCluster):
    def __init__(self, args: Namespace, path: Path, sets: list[str], *listener: str) -> None:
        super().__init__(args.binary, path, [*SETTINGS, *sets], listener)
        self.site.admin("topic", "create", "java", "rdkafka", "-p3")
        self.site.allow("Group:desk", "read,write", "--topic=*", "--group=*")
        self.common: Settings = {"bootstrap.servers": f"127.0.0.1:{self.site.port + 2}",
                                 "security.protocol": listener[0], "auto.offset.reset": "earliest"}
        self.rdkafka = self.common | {"ssl.ca.location": self.site.authority}

    @contextlib.contextmanager
    def java(self, settings: Settings, failure: str, *flags: str) -> Iterator[Rounds]:
        """It works before the block, and has to fail after it. Our client takes the same file."""
        packages.run([ROOT / "tests" / "clients" / "install.py", "java"])
        file, trusted = self.site.directory / "java", self.site.directory / "trust.p12"
        packages.run(["keytool", "-importcert", "-noprompt", "-file", self.site.authority,
                      "-keystore", trusted, "-storepass", PASSWORD])
        settings = self.common | settings | {
            "ssl.truststore.location": trusted, "ssl.truststore.password": PASSWORD,
            "group.id": "java", "request.timeout.ms": 10_000, "delivery.timeout.ms": 30_000}
        file.write_text("".join(f"{key}={it}\n" for key, it in settings.items()))
        assert "java" in commands.output(self.binary, "topic", "list", "--command-config", file)
        jars = next((packages.CACHE / "java").rglob("kafka-clients*.jar")).with_name("*")
        with Rounds(["java", "-XX:TieredStopAtLevel=1", "-Djdk.net.hosts.file=/dev/null", *flags,
                     "-cp", jars, Path(__file__).with_name("Rounds.java"), file]) as rounds:
            until(lambda: rounds.log.count("round\n") > 15, rounds.output.tail)
            assert rounds.is_running(), rounds.output.tail()
            yield rounds
            rounds.line(re.compile("^ended").match, 60, "fail")
            assert failure in rounds.output.tail(200), rounds.output.tail()
            rounds.process.wait()

    def unchecked_logins(self) -> float:
        return sum(metric(self.site, it, "logins_unchecked_total") for it in self.nodes.values())

    def confluent(self, settings: Settings) -> Any:
        """Produces and consumes. Returns the producer."""
        library = environments.TESTS.load("confluent_kafka")
        settings = self.rdkafka | settings | {"log_level": 0}
        producer = library.Producer(settings | {"message.timeout.ms": 5000})
        assert write(producer) == [None] * 3
        with contextlib.closing(library.Consumer(settings | {"group.id": "own"})) as consumer:
            consumer.subscribe(["rdkafka"])
            assert [it.value() for it in consumer.consume(3, 30)] == [b"a"] * 3
        return producer


def write(producer: Any) -> list[object]:
    """The error of each partition."""
    found: list[object] = []
    for partition in range(3):
        try:
            producer.produce("rdkafka", "a", partition=partition,
                             on_delivery=lambda error, _: found.append(error))
        except environments.TESTS.load("confluent_kafka").KafkaException as error:
            found.append(error)
    producer.flush()
    return found


def test_three_nodes_with_kerberos_and_a_role(args: Namespace, path: Path) -> None:
    """The wheels of confluent-kafka lack GSSAPI, so librdkafka is that of kcat."""
    packages.require(kcat="kcat")
    with (Kdc(path) as kdc,
          Company(args, path, [*kdc.sets, "connections_max_reauth_ms=3000"], "SASL_SSL") as it):
        it.site.admin("role", "add", "desk", "app")
        jaas = ("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true "
                f'keyTab="{kdc.kinit("app")}" principal=app serviceName=kafka;')
        kcat = ["kcat", "-Xsasl.kerberos.min.time.before.relogin=0", "-t", "rdkafka",
                *(f"-X{key}={value}" for key, value in it.rdkafka.items())]
        with it.java({"sasl.jaas.config": jaas}, "AuthorizationException",
                     f"-Djava.security.krb5.conf={kdc.settings}") as rounds:
            keytab = (path / "nodes.keytab").rename(path / "moved")
            until(lambda: it.unchecked_logins() >= 6, "Java tries again")
            keytab.rename(path / "nodes.keytab")
            rounds.expect_progress()
            for partition in range(3):
                commands.output(*kcat, "-P", "-p", partition, stdin="a")
            assert commands.output(*kcat, "-C", "-c3") == "a\n" * 3
            it.site.admin("role", "remove", "desk", "app", "--yes")
        assert "authorization failed" in commands.output(*kcat, "-P", stdin="a", code=1)


def test_three_nodes_with_the_group_of_a_token(args: Namespace, path: Path) -> None:
    key, classes = "sasl.oauthbearer", f"{JAVA}.oauthbearer.OAuthBearerLogin"
    with Provider(path) as provider, Company(args, path, provider.sets, "SASL_SSL") as it:
        provider.change(groups={"app": ["desk"]})
        url = f"{provider.url}/token"
        common: Settings = {"sasl.mechanism": "OAUTHBEARER", f"{key}.token.endpoint.url": url}
        java = {"sasl.jaas.config": f"{classes}Module required clientId=app clientSecret=plain;",
                "sasl.login.callback.handler.class": f"{classes}CallbackHandler"}
        with it.java(common | java, "AuthorizationException",
                     f"-Dorg.apache.kafka.{key}.allowed.urls={url}"):
            producer = it.confluent(common | {
                f"{key}.method": "oidc", f"{key}.client.id": "app",
                f"{key}.client.secret": "plain"})
            provider.change(groups={})
            until(lambda: str(write(producer)).count("TOPIC_AUTHORIZATION") == 3, "denials", 60, 1)


def test_three_nodes_that_lack_a_key_are_retried(args: Namespace, path: Path) -> None:
    key, classes = "sasl.oauthbearer", f"{JAVA}.oauthbearer.OAuthBearerLogin"
    with (TokenIssuer(path) as issuer,
          Company(args, path, [*issuer.sets, "connections_max_reauth_ms=3000"], "SASL_SSL") as it):
        it.site.admin("role", "add", "desk", "oauth:app")
        issuer.lifetime_s = 5
        common: Settings = {
            "sasl.mechanism": "OAUTHBEARER", f"{key}.token.endpoint.url": issuer.url}
        java = {"sasl.jaas.config": f"{classes}Module required clientId=app clientSecret=plain;",
                "sasl.login.callback.handler.class": f"{classes}CallbackHandler"}
        with it.java(common | java, "AuthorizationException",
                     f"-Dorg.apache.kafka.{key}.allowed.urls={issuer.url}") as rounds:
            producer = it.confluent(common | {
                f"{key}.method": "oidc", f"{key}.client.id": "app", f"{key}.client.secret": "-"})
            issuer.published = []
            new_key = issuer.new_key()
            until(lambda: it.unchecked_logins() >= 12, "the clients try again", 60, 0.5)
            issuer.published = [new_key]
            rounds.expect_progress()
            until(lambda: write(producer) == [None] * 3, "librdkafka goes on")
            it.site.admin("role", "remove", "desk", "oauth:app", "--yes")


def test_three_nodes_with_a_store_and_a_revocation(args: Namespace, path: Path) -> None:
    root, file = issue(path / "root", None, CA), path / "lists"
    identity = issue(path / "app", root, LEAF, "-subj", "/OU=desk/CN=app")
    file.write_bytes(revocation_list(root))
    packages.run(["keytool", "-importkeystore", "-srckeystore", store(identity), "-destkeystore",
                  path / "java.p12", "-srcstorepass", PASSWORD, "-deststorepass", PASSWORD])
    keys: Settings = {"ssl.keystore.location": path / "java.p12", "ssl.keystore.password": PASSWORD}
    sets = [f"tls_ca_file={root}", f"tls_crl_file={file}", "tls_group_rules=RULE:OU=(.*)/$1/",
            "tls_principal_rules=DEFAULT"]
    with (Company(args, path, sets, "SSL", "client_auth=required") as it,
          it.java(keys, "failed authentication")):
        producer = it.confluent(keys)
        file.write_bytes(revocation_list(root, identity))
        until(lambda: all(write(producer)), "no node serves it", 30, 1)
        assert all("is revoked" in node.output.tail(1000) for node in it.nodes.values())

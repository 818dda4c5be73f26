"""What is made for programs and readers: JSON against its schema, profiles, manual pages."""

import json

import pytest

import jsonschema

from command_line.shell import on_a_cluster, on_a_node
from kit.binary import ROOT
from kit.waiting import until
from suite import needs
from tiering.tiered_topics import settings, tiered

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.SHELL_TOOLS)]

# In this order, on three nodes; each is given --json.
LINES = r"""
topic create a b -p 2 -r 2
topic list
topic add-partitions b --total 3
produce a --report -m {\"value\":1} -m '{"key_base64":"/w==","value":null}' -H h=x
consume a -o :end
topic describe a b
topic offsets a
topic create c -p 1 -c cleanup.policy=compact
produce c --report -m '{"key":"k","value":"v"}'
topic compact c
topic erase c --key other --yes
topic describe c
topic delete-records a --all --dry-run
config set a retention.ms=100000
config set --all-brokers log.retention.ms=100000 --accept-loss
config describe a --all
config describe --broker 1 --all
config unset a retention.ms
group reset-offsets g --topic a --to-earliest --execute
group list
group describe g
group describe g --state
group describe members --members
group accept-loss
transaction list
transaction list --topic read
transaction describe open
transaction abort open --yes
transaction accept-loss
top -d 200ms
config set --all-brokers authorization.mode=audit
user create u --generate
user password u --generate
user list
acl create --user u --operation read --topic a
acl list
acl check --user u --operation read --topic a
acl delete --user u --yes
role add r u
role list
role remove r u --yes
quota set --user u producer_byte_rate=1MB consumer_byte_rate=1MB
quota unset --user u producer_byte_rate
quota list
user delete u --yes
group config g share.delivery.count.limit=3
group config g
group reset-offsets q --share --topic a --to-earliest --execute
group config q errors.deadletterqueue.topic.name=read
group redrive q
group delete-offsets g --topic a:0 --yes
group delete g --yes
cluster describe
cluster status
cluster log-dirs
cluster upgrade --dry-run
cluster drain 3 --fewer-replicas --dry-run
cluster remove 3 --dry-run
cluster shrink --last-node 2 --dry-run
partition balance --replication-factor 3 --dry-run
partition move b 0 --to 1
partition unpin b
cluster balancer
cluster can-stop 3 --wait --allow-unreplicated
cluster maintain 3 --wait --allow-unreplicated
cluster resume 3
debug bundle
partition elect-leaders
partition recover
partition accept-loss b
log scrub
profile create p -b 127.0.0.1:1
profile create q -b 127.0.0.1:2
profile use p
profile list
profile delete p
topic delete b --yes
"""


def closed(schema):
    """The same, with no member allowed that it does not name."""
    if isinstance(schema, list):
        return [closed(one) for one in schema]
    if not isinstance(schema, dict):
        return schema
    more = {"additionalProperties": False} if "properties" in schema else {}
    return {key: closed(one) for key, one in schema.items()} | more


def documents_in(text):
    decoder = json.JSONDecoder()
    while text := text.lstrip():
        document, end = decoder.raw_decode(text)
        text = text[end:]
        yield document


def test_json_is_what_its_schema_says(args, path):
    schema = closed(json.loads((ROOT / "docs" / "cli.schema.json").read_text(encoding="utf-8")))
    jsonschema.Draft202012Validator.check_schema(schema)
    # The exceptions are parts of other definitions, and no commands.
    untried = set(schema["$defs"]) - {"compaction", "conditions"}

    def validate(line):
        words = line.split()
        name = words[0] if words[0] in schema["$defs"] else "-".join(words[:2])
        validator = jsonschema.Draft202012Validator(schema | {"$ref": f"#/$defs/{name}"})
        documents = list(documents_in(shell.output(f"highwater {line} --json")))
        assert documents and all(documents), f"{line} prints nothing"
        for error in (error for one in documents for error in validator.iter_errors(one)):
            raise AssertionError(f"{line}: {error.json_path}: {error.message}")
        untried.discard(name)

    with on_a_cluster(args) as (shell, cluster):
        shell.run("highwater topic create read -p 1 -r 1")
        writer = shell.start("exec highwater produce read --transactional-id open "
                             "-X transaction.timeout.ms=600000 < <(while sleep 1; do echo; done)")
        member = shell.start("exec highwater consume read --group members")
        try:
            until(lambda: "open" in shell.output("highwater transaction list --topic read"), "open")
            until(lambda: "members Stable" in " ".join(
                shell.output("highwater group list").split()), "a member has joined")
            for line in LINES.strip().splitlines():
                validate(line)
        finally:
            member.kill()
            writer.kill()
        with on_a_node(args) as (other, source):
            other.run("highwater topic create far")
            for line in (f"create m --source {source.address} --topics far", "list", "describe m",
                         "pause m", "resume m", "verify m", "failover m --dry-run",
                         "promote m --idle 0s --yes", "rollback m --dry-run", "delete m"):
                validate(f"mirror {line}")
        # A throttled move lasts long enough to be listed and cancelled.
        shell.run("highwater partition move read 0 --to 1")
        shell.environment["HIGHWATER_BOOTSTRAP_SERVER"] = cluster[1].address
        shell.run("seq 1000000 | highwater produce read")
        shell.run("highwater config set --all-brokers follower.replication.throttled.rate=1000")
        shell.run("highwater config set --all-brokers leader.replication.throttled.rate=1000")
        validate("partition move read 0 --to 2 --no-wait")
        validate("partition moves")
        validate("partition cancel read 0")
        cluster[3].stop()
        validate("cluster replace 3 --dry-run")

        bucket = settings(path)[0]
        with tiered(args, path) as owner, on_a_node(args, [bucket]) as (_, spare):
            validate(f"tier verify --set {bucket}")
            for line in ("attach jobs --prefix old-", "accept-loss jobs --dry-run",
                         "purge jobs --yes"):
                validate(f"tier {line} -b {owner.address}")
            validate(f"cluster restore --set {bucket} --yes -b {spare.address}")
            validate(f"tier claim --dry-run -b {owner.address}")
    assert not untried, f"never printed: {sorted(untried)}"


def test_flags_win_over_the_environment_and_that_over_the_profile(args):
    with on_a_node(args) as (shell, _):
        del shell.environment["HIGHWATER_BOOTSTRAP_SERVER"]
        for port, name in enumerate(("used", "named", "flag"), 1):
            shell.run(f"highwater profile create {name} -b 127.0.0.1:{port}")
        shell.run("highwater profile use used")
        both = "HIGHWATER_PROFILE=named HIGHWATER_BOOTSTRAP_SERVER=127.0.0.1:4"
        for variables, flags, port in (
            ("", "", 1), ("HIGHWATER_PROFILE=named", "", 2), (both, "", 4),
            (both, "--profile flag", 3), (both, "--profile flag -b 127.0.0.1:5", 5),
        ):
            said = shell.run(f"{variables} highwater topic list {flags}", 1)[1]
            assert f"127.0.0.1:{port}" in said, f"{variables} {flags}: {said}"
        assert "no profile" in shell.run("highwater topic list --profile other", 2)[1]


def test_manual_pages_are_made_for_every_command(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater man pages")
        page = shell.output("groff -man -Tascii -P-cbou pages/highwater-topic-delete-records.1")
        assert "--before-time" in page and "--all --yes" in page, page
        assert (shell.directory / "pages" / "highwater-consume.1").exists()

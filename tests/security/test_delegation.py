"""Work that a node does for a user has that user's rights: mirrors, dead letters and buckets."""

import contextlib
import json
import re
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kit import commands, groups
from kit.checks import running
from kit.messages import call, errors
from kit.mirrors import Mirror
from kit.procedures import command
from kit.queues import REJECT, Worker, streams_heartbeat
from kit.secure import PASSWORD, SecureCluster, Site
from kit.waiting import until
from security.setup import SETTINGS, audited, new_site, serving
from storage.storage_document import read_document
from storage.storage_reader import read_directory

pytestmark = pytest.mark.middle

PROMOTE = ("mirror", "promote", "copy", "--idle=100ms", "--timeout=30s", "--yes")
LETTERS = ("group", "config", "workers", "errors.deadletterqueue.topic.name=dead")
NO_RECORD = 3
# The copier is denied its checkpoint or its append, whichever is due first.
COPY_DENIED = r"fault: topic shop\.orders: .*owner .*lacks"
SUPER_USERS = "super_users=User:admin;Group:platform"


def as_operator(site: Site, *words: object, code: int = 0) -> str:
    """Both outputs of a command."""
    file = site.directory / "operator.properties"
    file.write_text(site.properties.read_text().replace('"admin"', '"operator"')
                    .replace(site.settings["sasl.password"], PASSWORD))
    done = commands.run(site.binary, *words, "--command-config", file)
    assert done.returncode == code, (words, done.stdout, done.stderr)
    return str(done.stdout + done.stderr)


def add_operator(site: Site) -> None:
    site.create_user("operator")
    site.allow("operator", "alter", "--cluster")
    site.allow("operator", "create,write,read,describe-configs", "--topic=shop.", "--prefixed")


@contextlib.contextmanager
def sites(args: Namespace, path: Path, *sets: str, mode: str = "audit") -> Iterator[Any]:
    """An open source with one record in `shop.orders`, and a secure site with its node."""
    site = new_site(args, path)
    with (running(args, sets=[*SETTINGS, f"authorization_mode={mode}"], cores=1) as source,
          serving(site, SUPER_USERS, *sets) as node):
        add_operator(site)
        command(source, "topic", "create", "shop.orders", "-p1")
        command(source, "produce", "shop.orders", "-mfirst")
        yield source, site, node


def create(source: Any, *words: str) -> list[str]:
    return ["mirror", "create", "copy", "--source", source.address, *words]


def shows(site: Site, *patterns: str) -> None:
    def status() -> str:
        words = ("mirror", "describe", "copy", "--command-config", site.properties)
        return str(commands.run(site.binary, *words).stdout)

    def has_all(text: str) -> bool:
        return all(re.search(pattern, text) for pattern in patterns)

    until(lambda: has_all(status()), lambda: f"{patterns} in {status()}", 40, 0.3)


def read(site: Site, topic: str = "shop.orders") -> list[str]:
    words = ("consume", topic, "-o:end", "--command-config", site.properties)
    done = commands.run(site.binary, *words)
    assert done.returncode in (0, NO_RECORD), done.stderr
    return str(done.stdout).split()


def grant(source: Any, principal: str, *words: str) -> None:
    command(source, "acl", "create", "--user", principal, "--operation=read", *words)


def rules(site: Site, principal: str = "User:app") -> set[str]:
    """The resources in a principal's ACLs. A prefix ends with +, and a denial begins with -."""
    with site.log_in() as link:
        found = call(link, "DescribeAcls", 1, resource_type_filter=1, pattern_type_filter=1,
                     operation=1, permission_type=1, resource_name_filter=None, host_filter=None,
                     principal_filter=principal)
    denied, prefixed = 2, 4
    return {"-" * (acl["permission_type"] == denied) + resource["resource_name"]
            + "+" * (resource["pattern_type"] == prefixed)
            for resource in found["resources"] for acl in resource["acls"]}


def commit(source: Any, group: str, topic: str) -> None:
    with source.connect() as link:
        until(lambda: not groups.find_coordinator_error(link, group), "a coordinator")
        until(lambda: not groups.commit(link, group, topic, 0, 1), "a commit")


def test_roles_bring_no_rights_beyond_the_mirror(args: Namespace, path: Path) -> None:
    with sites(args, path) as (source, site, _):
        site.allow("Group:finance", "read", "--topic=payroll")
        for role in ("platform", "finance", "readers", "unused"):
            command(source, "role", "add", role, "app")
        for role in ("platform", "readers"):
            grant(source, f"Group:{role}", "--topic=shop.orders")
        grant(source, "Group:finance", "--topic=shop.orders", "--deny")

        as_operator(site, *create(source, "--acls", "--topics=shop.orders"))
        shows(site, "never changes the super user", "Group:finance are not copied")
        site.admin(*PROMOTE)
        roles = site.admin("role", "list")
        assert "readers" in roles and roles.count("User:app") == 1, roles
        assert rules(site) == {"-shop.orders"}


def test_acls_are_cut_to_what_is_mirrored(args: Namespace, path: Path) -> None:
    with sites(args, path) as (source, site, _):
        site.admin("topic", "create", "payroll")
        site.allow("operator", "read", "--group=*")
        commit(source, "billing", "shop.orders")
        grant(source, "app", "--topic=*", "--topic=payroll", "--group=*", "--group=payday",
              "--cluster", "--transactional-id=*")
        grant(source, "app", "--topic=shop.", "--topic=pay", "--prefixed")
        grant(source, "app", "--topic=shop.later", "--deny")

        # The operator cannot see `payroll`, which makes this seem a mirror of everything.
        as_operator(site, *create(source, "--acls"))
        shows(site, "reach beyond the mirror")
        assert rules(site) == {"shop.+", "-shop.later", "billing"}, rules(site)
        assert "reach beyond the mirror" in as_operator(site, *PROMOTE)
        assert rules(site) - {"shop.orders"} == {"shop.+", "-shop.later", "billing"}, rules(site)


def test_a_mirror_of_everything_keeps_wildcards(args: Namespace, path: Path) -> None:
    with sites(args, path) as (source, site, _):
        site.admin(*create(source, "--acls"))
        grant(source, "app", "--topic=*", "--group=later", "--transactional-id=pay", "--cluster")
        site.admin(*PROMOTE)
        assert rules(site) == {"*", "later", "pay"}, rules(site)


def test_denials_follow_a_wildcard_that_was_copied_earlier(args: Namespace, path: Path) -> None:
    with sites(args, path) as (source, site, _):
        grant(source, "app", "--group=*")
        site.admin(*create(source, "--acls"))
        until(lambda: rules(site) == {"*"}, "the wildcard is copied")

        # It is no longer a mirror of everything.
        site.admin("topic", "create", "smoke-test")
        grant(source, "app", "--group=payroll", "--deny")
        site.admin(*PROMOTE)
        assert rules(site) == {"*", "-payroll"}, rules(site)


def test_a_source_without_authorization_can_be_promoted(args: Namespace, path: Path) -> None:
    with sites(args, path, mode="off") as (source, site, _):
        site.admin(*create(source, "--acls", "--quotas"))
        shows(site, "has authorization off")
        site.admin(*PROMOTE)
        site.admin("produce", "shop.orders", "-msecond")
        assert read(site) == ["first", "second"]


def test_later_changes_need_the_rights_of_the_owner(args: Namespace, path: Path) -> None:
    with sites(args, path) as (source, site, _):
        site.admin("topic", "create", "hidden")
        command(source, "topic", "create", "shop.grown", "-p1")
        as_operator(site, *create(source))
        until(lambda: read(site) == ["first"], "the copy")

        command(source, "topic", "create", "payroll", "hidden", "shop.later")
        command(source, "config", "set", "shop.orders", "max.message.bytes=5000")
        command(source, "topic", "delete-records", "shop.orders", "--before=1", "--yes")
        with source.connect() as link:
            growth = {"name": "shop.grown", "count": 2, "assignments": None}
            assert not errors(call(link, "CreatePartitions", 1, topics=[growth], timeout_ms=9000))
        commit(source, "billing", "shop.orders")
        shows(site, "lacks Write on the topic payroll", "lacks Write on the topic hidden",
              "lacks AlterConfigs on the topic shop.orders", "lacks Alter on the topic shop.grown",
              "needs Delete", "group billing", "shop.later")
        audited(site, "denied", "User:operator", "highwater-mirror(copy)", "billing")

        # A super user's promotion does not complete what the owner may not do.
        site.admin("mirror", "promote", "copy", "--idle=100ms", "--timeout=1s", "--yes", code=1)
        assert "payroll" not in site.admin("topic", "list")
        assert "billing" not in site.admin("group", "list")
        assert read(site) == ["first"]


def test_a_revoked_right_stops_only_its_topic(args: Namespace, path: Path) -> None:
    with sites(args, path) as (source, site, node):
        command(source, "topic", "create", "shop.other", "-p1")
        as_operator(site, *create(source))
        until(lambda: read(site) == ["first"], "the copy")
        node.stop()
        found = read_directory(node.data_dir, read_document())
        assert found.superblock["format_version"] == 5, found.superblock
        node.start_again()

        site.allow("operator", "write", "--topic=shop.orders", "--deny")
        for topic in ("shop.orders", "shop.other"):
            command(source, "produce", topic, "-msecond")
        shows(site, COPY_DENIED)
        until(lambda: read(site, "shop.other") == ["second"], "the other topic is copied")
        assert read(site) == ["first"]

        site.admin("acl", "delete", "--user=operator", "--deny", "--yes")
        until(lambda: read(site) == ["first", "second"], "the copy goes on", 40, 0.3)


def test_a_deleted_owner_is_replaced_in_a_cluster(args: Namespace, path: Path) -> None:
    with (running(args, sets=SETTINGS, cores=1) as source,
          SecureCluster(args.binary, path, SETTINGS) as cluster):
        site = cluster.site
        add_operator(site)
        command(source, "topic", "create", "shop.orders", "-p1")
        command(source, "produce", "shop.orders", "-mfirst")
        as_operator(site, *create(source))
        until(lambda: read(site) == ["first"], "the copy")

        site.admin("user", "delete", "operator", "--yes")
        shows(site, "User:operator was deleted")
        command(source, "produce", "shop.orders", "-msecond")
        shows(site, COPY_DENIED)
        assert read(site) == ["first"]

        site.admin(*create(source, "--replace"))
        until(lambda: read(site) == ["first", "second"], "the copy goes on", 40, 0.3)


def test_commands_are_denied_before_they_change_anything(args: Namespace, path: Path) -> None:
    (path / "source.properties").write_text("security.protocol=PLAINTEXT\n")
    with sites(args, path, f"mirror_dir={path}") as (source, site, _):
        credentials = "--credentials=source.properties"
        for flag, reason in (("--quotas", "AlterConfigs"), (credentials, "super_users"),
                             ("--credentials=absent", "super_users")):
            assert reason in as_operator(site, *create(source, flag), code=1)
        for action in (("attach", "absent", "--prefix=old-"), ("purge", "absent", "--yes")):
            assert "super_users" in as_operator(site, "tier", *action, code=1)
        assert "copy" not in site.admin("mirror", "list")

        command(source, "topic", "create", "payroll")
        site.admin(*create(source, credentials, "--topics=payroll"))
        for words in (("mirror", "failover", "copy", "--yes"), create(source, "--replace"),
                      ("mirror", "failover", "copy", "--topic=payroll", "--yes"),
                      ("mirror", "resume", "copy", "--accept-loss")):
            assert "Write on the topic payroll" in as_operator(site, *words, code=1)
        shows(site, "is running")

        # A super user has used these credentials for this source.
        as_operator(site, "mirror", "create", "shop", "--source", source.address, credentials,
                    "--topics=shop.orders")


def test_the_way_back_needs_the_right_to_delete(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with (serving(site) as east,
          running(args, sets=[*SETTINGS, f"mirror_dir={site.directory}"], cores=1) as west):
        add_operator(site)
        site.admin("topic", "create", "shop.orders", "-p1")
        Mirror(west, east).create("--credentials", site.properties.name).run("failover", "--yes")
        said = as_operator(site, *create(west, "--yes"), code=1)
        assert "you need Describe on the topic __consumer_offsets" in said, said
        site.allow("operator", "describe", "--topic=__consumer_offsets")
        assert "Delete on the topic" in as_operator(site, *create(west, "--yes"), code=1)
        site.admin("produce", "shop.orders", "-mdiverged")

        site.allow("operator", "delete,alter-configs", "--topic=shop.", "--prefixed")
        assert "shop.orders.diverged" in as_operator(site, *create(west, "--yes"))


def test_a_source_that_hides_its_coordinators_is_noted(args: Namespace, path: Path) -> None:
    site, note = new_site(args, path), "a promotion cannot notice a group"
    with (serving(site) as east,
          running(args, sets=[*SETTINGS, f"mirror_dir={site.directory}"], cores=1) as west):
        add_operator(site)
        site.allow("operator", "describe", "--group=*")
        as_operator(site, "topic", "create", "shop.orders", "-p1")
        mirror = Mirror(west, east).create("--credentials=operator.properties")
        mirror.shows(note)

        access = f"--source-config={site.directory}/operator.properties"
        promote = ("promote", "--idle=100ms", access)
        until(lambda: "Would promote" in mirror.run(*promote, "--dry-run", code=None), "a dry run")
        assert note in mirror.run(*promote, "--dry-run")

        site.allow("operator", "describe", "--topic=__consumer_offsets")
        assert note not in mirror.run(*promote, "--yes")


def test_a_mirror_without_an_owner_copies_no_access_rules(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with running(args, sets=[*SETTINGS, "authorization_mode=audit"], cores=1) as source:
        command(source, "topic", "create", "first")
        with running(args, path / "1", sets=SETTINGS) as unsecured:
            command(unsecured, *create(source, "--acls", "--quotas"))
        command(source, "topic", "create", "shop.orders", "-p1")
        command(source, "produce", "shop.orders", "-mfirst")
        command(source, "quota", "set", "--user=app", "producer_byte_rate=1000")
        grant(source, "app", "--topic=shop.orders")

        with serving(site):
            shows(site, "without an owner")
            until(lambda: read(site) == ["first"], "records are copied")
            assert not rules(site) and "app" not in site.admin("quota", "list")

            site.admin(*create(source, "--acls", "--quotas", "--replace"))
            until(lambda: rules(site) == {"shop.orders"}, "the ACL is copied", 40, 0.3)
            assert "app" in site.admin("quota", "list")


def test_a_restored_mirror_keeps_its_owner(args: Namespace, path: Path) -> None:
    url = f"tier_url=file://{path}/bucket"
    restore = ("cluster", "restore", "--set", url, "--yes", "--json")
    (path / "bucket").mkdir()
    sets = (url, "tier_upload_interval_ms=200")
    with sites(args, path, *sets) as (source, site, node):
        as_operator(site, *create(source, "--config=remote.storage.enable=true"))
        plan = (*restore, "--dry-run", "--command-config", site.properties)
        until(lambda: '"copy"' in commands.run(args.binary, *plan).stdout, "a catalog", 40, 0.3)
        node.stop()

        new = new_site(args, path / "new")
        with serving(new, *sets):
            report = new.admin(*restore)
            assert json.loads(report)["mirrors"] == ["copy"], report
            command(source, "topic", "create", "payroll")
            new.admin("mirror", "resume", "copy")
            shows(new, "User:operator lacks Write on the topic payroll")


def test_dead_letters_need_the_rights_of_whoever_directs_them(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site) as node:
        site.admin("topic", "create", "jobs", "dead", "-p1")
        site.admin("produce", "jobs", "-msecret")
        site.admin("group", "config", "workers", "share.auto.offset.reset=earliest")
        site.create_user("operator")
        site.allow("operator", "alter-configs", "--group=workers")
        denial = as_operator(site, *LETTERS, code=1)
        assert denial == as_operator(site, *LETTERS[:3], LETTERS[3] + "-absent", code=1)

        # The worker may read and write everything, but has not chosen where its records go.
        site.allow("operator", "write,read", "--topic=dead")
        as_operator(site, *LETTERS)
        worker = Worker(site.log_in())
        assert worker.take() == [(0, 0, 1)] and not worker.acknowledge((0, 0, REJECT))
        until(lambda: "lacks Read on jobs" in node.output.tail(50), "a warning")
        assert read(site, "dead") == []

        site.allow("operator", "read", "--topic=jobs")
        until(lambda: read(site, "dead") == ["secret"], "the letter arrives")


def test_topics_are_created_only_for_a_user_who_may(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "group_streams_initial_rebalance_delay_ms=0"):
        site.admin("topic", "create", "app")
        site.create_user("app")
        with site.log_in("app") as link:
            assert groups.find_coordinator_error(link, "app")
            with site.log_in() as admin:
                assert len(call(admin, "Metadata", 4, topics=None)["topics"]) == 1

            site.allow("app", "read,write", "--topic=app", "--group=app", "--prefixed")
            until(lambda: not groups.find_coordinator_error(link, "app"), "a coordinator")
            until(lambda: not errors(streams_heartbeat(link, "app", 0)), "a join")
            audited(site, "denied", "User:app", "app-store-changelog")
        assert "app-" not in site.admin("topic", "list")


def test_redrive_skips_no_letter_for_lack_of_rights(args: Namespace, path: Path) -> None:
    site, redrive = new_site(args, path), ("group", "redrive", "workers")
    with serving(site):
        for topic in ("jobs", "dead"):
            site.admin("topic", "create", topic, "-p", 1)
        site.admin(*LETTERS, "share.auto.offset.reset=earliest")
        site.admin("produce", "jobs", "-m", "job")
        worker = Worker(site.log_in())
        assert worker.take() and not worker.acknowledge((0, 0, REJECT))
        until(lambda: "JOBS" in site.admin(*redrive), "the letter is written")
        assert not errors(worker.heartbeat(member_epoch=-1))

        site.create_user("operator")
        site.allow("operator", "describe,describe-configs", "--group=workers")
        site.allow("operator", "read", "--topic=dead", "--group=workers.redrive")
        assert 'topic "jobs"' in as_operator(site, *redrive, "--execute", code=1)
        site.allow("operator", "write", "--topic=jobs")
        assert "Sent these jobs back" in as_operator(site, *redrive, "--execute")

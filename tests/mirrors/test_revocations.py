"""A copy follows removals as well as additions, and keeps what was made in its own cluster."""

import contextlib

import pytest

from compatibility.releases import LAST
from kit import commands
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.messages import call
from kit.mirrors import Mirror
from kit.procedures import command
from kit.queues import Worker
from kit.secure import PASSWORD
from kit.waiting import until
from mirrors.sites import PROMOTE, SETS, commit, committed, sites, write

AUDITING = (*SETS, "authorization_mode=audit")
UNDECIDED = "the source lacks rights that may be this cluster's own"
DENY, PREFIXED = 2, 4


@contextlib.contextmanager
def two_nodes(args):
    with (running(args, sets=AUDITING, cores=1) as east,
          running(args, sets=AUDITING, cores=1) as west):
        command(east, "topic", "create", "orders")
        yield east, west, Mirror(west, east)


def grant(site, user, *words):
    resources = words or ["--topic=orders"]
    command(site, "acl", "create", "--user", user, "--operation=read", *resources)


def revoke(site, user, *words):
    command(site, "acl", "delete", "--user", user, *words, "--yes")


def acls(node):
    """Such as `app:orders`. A denial begins with -, and a prefix ends with +."""
    with node.connect() as link:
        found = call(link, "DescribeAcls", 1, resource_type_filter=1, pattern_type_filter=1,
                     operation=1, permission_type=1, resource_name_filter=None, host_filter=None,
                     principal_filter=None)
    return {"-" * (acl["permission_type"] == DENY) + acl["principal"].split(":")[1] + ":"
            + resource["resource_name"] + "+" * (resource["pattern_type"] == PREFIXED)
            for resource in found["resources"] for acl in resource["acls"]}


def gets(node, *expected):
    until(lambda: acls(node) == {*expected}, lambda: f"{expected}, not {acls(node)}", 60, 0.2)


@contextlib.contextmanager
def while_down(node):
    """A node compares all rights at once when it starts."""
    node.stop()
    yield
    node.start_again()


@pytest.mark.middle
def test_what_the_source_removes_ends_here_and_the_rest_stays(args):
    with two_nodes(args) as (east, west, mirror):
        for user in ("leaver", "stayer", "twin", "Group:readers"):
            grant(east, user)
        grant(east, "wide", "--topic=*")
        command(east, "role", "add", "readers", "ann", "bob")
        command(east, "quota", "set", "--user=leaver", "producer_byte_rate=1000",
                "consumer_byte_rate=2000")
        grant(west, "twin")
        mirror.create("--acls", "--quotas", "--topics=orders")
        gets(west, "leaver:orders", "stayer:orders", "twin:orders", "readers:orders", "wide:orders")
        mirror.shows("reach beyond the mirror")
        grant(west, "auditor")
        command(west, "role", "add", "readers", "local")
        command(west, "quota", "set", "--user=auditor", "producer_byte_rate=3000")

        with while_down(west):
            for user in ("leaver", "twin", "wide"):
                revoke(east, user)
            command(east, "role", "remove", "readers", "ann", "--yes")
            command(east, "quota", "unset", "--user=leaver", "producer_byte_rate")
        mirror.shows(f"{UNDECIDED}; delete them here, or keep them with `highwater mirror resume "
                     "--keep-rights`: right User:twin Read on Topic orders")
        assert acls(west) == {"stayer:orders", "twin:orders", "readers:orders", "auditor:orders"}
        roles, quotas = command(west, "role", "list"), command(west, "quota", "list", "--json")
        assert "User:ann" not in roles and "User:bob" in roles and "User:local" in roles, roles
        assert [it in quotas for it in ("1000", "2000", "3000")] == [False, True, True], quotas

        # The copy is forgotten with its removal, so the same ACL can be this cluster's own now.
        grant(west, "leaver")
        assert "User:twin" in mirror.run(*PROMOTE, "--timeout=1s", code=1)
        mirror.run("resume", "--keep-rights")
        revoke(east, "stayer")
        mirror.run(*PROMOTE, "--timeout=60s")
        assert acls(west) == {"leaver:orders", "twin:orders", "readers:orders", "auditor:orders"}


@pytest.mark.middle
def test_a_lifted_denial_opens_nothing_that_only_this_cluster_allows(args):
    with two_nodes(args) as (east, west, mirror):
        for user in ("ann", "bob", "Group:interns"):
            grant(east, user, "--topic=orders", "--deny")
        command(east, "role", "add", "interns", "cy")
        mirror.create("--acls")
        gets(west, "-ann:orders", "-bob:orders", "-interns:orders")
        until(lambda: "User:cy" in command(west, "role", "list"), "the member is copied")
        for user in ("ann", "cy"):
            grant(west, user, "--topic=ord", "--prefixed")

        with while_down(west):
            for user in ("ann", "bob"):
                revoke(east, user, "--deny")
            command(east, "role", "remove", "interns", "cy", "--yes")
        mirror.shows("lifted denials that stay here")
        assert acls(west) == {"-ann:orders", "ann:ord+", "-cy:orders", "cy:ord+", "-interns:orders"}
        assert "User:cy" not in command(west, "role", "list")

        revoke(west, "cy", "--topic=ord", "--prefixed")
        grant(east, "ann")
        mirror.run(*PROMOTE, "--timeout=60s")
        assert acls(west) == {"ann:orders", "ann:ord+", "-interns:orders"}


@pytest.mark.middle
def test_a_source_that_cannot_tell_revokes_nothing(args, directory):
    with two_nodes(args) as (east, west, mirror):
        grant(east, "app")
        grant(east, "spy", "--topic=orders", "--deny")
        mirror.create("--acls")
        gets(west, "app:orders", "-spy:orders")

        with while_down(west):
            command(east, "config", "set", "--all-brokers", "authorization.mode=off")
        mirror.shows("has authorization off")
        assert acls(west) == {"app:orders", "-spy:orders"}

        # An empty cluster takes the source's address.
        with while_down(west), while_down(east):
            east.data_dir = directory / "empty"
        mirror.shows(UNDECIDED)
        assert acls(west) == {"app:orders", "-spy:orders"}


@pytest.mark.middle
def test_a_user_that_the_source_deletes_loses_its_copied_rights(args):
    with two_nodes(args) as (east, west, mirror):
        for site, user in ((east, "leaver"), (west, "leaver"), (west, "local")):
            commands.output(args.binary, "user", "create", user, stdin=PASSWORD,
                            address=site.address)
        for user in ("leaver", "local"):
            grant(east, user)
        mirror.create("--acls")
        gets(west, "leaver:orders", "local:orders")

        with while_down(west):
            command(east, "user", "delete", "leaver", "--yes")
        mirror.shows("the source has deleted the user leaver;")
        assert acls(west) == {"local:orders"}
        command(west, "user", "delete", "leaver", "--yes")
        mirror.run(*PROMOTE, "--timeout=60s")


@pytest.mark.middle
def test_an_application_that_has_switched_keeps_its_rights(args):
    with two_nodes(args) as (east, west, mirror):
        command(east, "topic", "create", "invoices")
        grant(east, "billing", "--topic=invoices", "--transactional-id=billing")
        for user in ("billing", "leaver"):
            grant(east, user)
        mirror.create("--acls").run(*PROMOTE, "--topic=invoices", "--timeout=60s")

        with while_down(west):
            for user in ("billing", "leaver"):
                revoke(east, user)
        mirror.shows("right User:billing Read on TransactionalId billing")

        # Its right on `orders` would give it the source's new records.
        assert acls(west) == {"billing:invoices", "billing:billing"}
        warnings = [it for it in west.log if "ACL of a switched application" in it]
        assert len(warnings) == 1 and "User:billing Read on Topic orders" in warnings[0], warnings


@pytest.mark.middle
def test_no_revoked_right_of_a_switched_application_opens_a_copy(args):
    with two_nodes(args) as (east, west, mirror):
        command(east, "topic", "create", "order-log", "invoices")
        grant(east, "wide", "--topic=order", "--prefixed")
        grant(east, "narrow", "--topic=inv", "--prefixed")
        grant(east, "Group:clerks", "--topic=invoices")
        command(east, "role", "add", "clerks", "bob")
        grant(east, "Group:desk", "--topic=*", "--transactional-id=desk")
        grant(east, "Group:desk", "--topic=invoices", "--deny")
        command(east, "role", "add", "desk", "ann")
        mirror.create("--acls").run(*PROMOTE, "--topic=order-log", "--topic=invoices",
                                    "--timeout=60s")
        assert "User:ann" in command(west, "role", "list")

        with while_down(west):
            for user in ("wide", "narrow"):
                revoke(east, user)
            command(east, "role", "remove", "desk", "ann", "--yes")
            command(east, "role", "remove", "clerks", "bob", "--yes")
        kept = ("desk:*", "desk:desk", "-desk:invoices", "wide:order-log", "ann:order-log",
                "ann:invoices", "-ann:invoices", "ann:desk", "narrow:invoices", "clerks:invoices")
        gets(west, *kept)
        mirror.shows("User:bob in Group:clerks")
        assert "User:ann" not in command(west, "role", "list")

        with while_down(west):
            grant(east, "Group:clerks")
        until(lambda: "clerks:orders" in acls(west), "the role's new right is copied", 60)
        assert "User:bob" not in command(west, "role", "list")
        assert acls(west) == {*kept, "clerks:orders", "bob:invoices"}


@pytest.mark.middle
def test_the_way_back_follows_the_revocations_of_the_new_source(args):
    with two_nodes(args) as (east, west, mirror):
        for user in ("early", "late"):
            grant(east, user)
        mirror.create("--acls").run(*PROMOTE, "--timeout=60s")
        revoke(west, "early")

        back = Mirror(east, west).create("--acls", "--yes")
        back.shows("right User:early Read on Topic orders")
        with while_down(east):
            revoke(west, "late")
        gets(east, "early:orders")


@pytest.mark.middle
def test_the_way_back_keeps_the_rights_that_the_standby_never_had(args):
    with two_nodes(args) as (east, west, mirror):
        mirror.create("--acls", "--quotas").run(*PROMOTE, "--timeout=60s")
        for user in ("auditor", "covered", "Group:readers"):
            grant(east, user)
        command(east, "role", "add", "readers", "ann")
        command(east, "quota", "set", "--user=auditor", "producer_byte_rate=3000")
        grant(west, "covered", "--topic=*")

        Mirror(east, west).create("--acls", "--quotas", "--yes").shows(UNDECIDED)
        gets(east, "auditor:orders", "covered:orders", "covered:*", "readers:orders")
        with while_down(east):
            revoke(west, "covered")
        gets(east, "auditor:orders", "covered:orders", "readers:orders")
        assert "User:ann" in command(east, "role", "list")
        assert "3000" in command(east, "quota", "list", "--json")


@pytest.mark.middle
def test_the_way_back_deletes_only_the_offsets_that_it_has_written(args):
    with two_nodes(args) as (east, west, mirror):
        command(east, "topic", "create", "invoices")
        for topic in ("orders", "invoices"):
            write(east, topic, 5)
        commit(east, "billing", "orders", 2)
        mirror.create().run(*PROMOTE, "--timeout=60s")
        commit(east, "billing", "invoices", 3)
        commit(west, "billing", "orders", 4)

        back = Mirror(east, west).create("--yes")
        until(lambda: committed(east, "billing", "orders") == 4, "the offset is copied", 60)
        command(west, "group", "delete", "billing", "--yes")
        back.run(*PROMOTE, "--timeout=60s")
        assert [committed(east, "billing", it) for it in ("orders", "invoices")] == [-1, 3]


@pytest.mark.middle
def test_a_group_loses_only_the_settings_that_it_has_from_the_mirror(args):
    own, changed, copied = ("share.auto.offset.reset", "share.record.lock.duration.ms",
                            "share.delivery.count.limit")
    with two_nodes(args) as (east, west, mirror):
        def settings():
            return " ".join(command(west, "group", "config", "workers").split())

        command(east, "topic", "create", "jobs")
        write(east, "jobs", 5)
        command(west, "group", "config", "workers", f"{own}=earliest")
        command(east, "group", "config", "workers", f"{own}=earliest", f"{changed}=21111",
                f"{copied}=3")
        with east.connect() as link:
            assert Worker(link).take()
        mirror.create()
        until(lambda: "workers" in command(west, "group", "list"), "the group is copied", 60)
        assert f"{copied} 3" in settings() and "21111" in settings()

        mirror.run("pause")
        unset = [f"--unset={it}" for it in (own, changed, copied)]
        command(east, "group", "config", "workers", *unset)
        command(west, "group", "config", "workers", f"{changed}=22222")
        mirror.run("resume")
        until(lambda: f"{copied} 3" not in settings(), "the copied setting is unset", 60, 0.2)
        assert f"{own} earliest" in settings() and "22222" in settings()


@pytest.mark.gate
def test_groups_lose_the_offsets_and_settings_that_the_source_removes(args):
    with sites(args, cores=1) as (old, new, mirror):
        command(old, "topic", "create", "orders", "doomed", "jobs")
        for topic in ("orders", "doomed", "jobs"):
            write(old, topic, 5)
        for group, topic in (("reset", "orders"), ("moved", "orders"), ("orphan", "doomed")):
            commit(old, group, topic, 3)
        command(old, "group", "config", "workers", "share.auto.offset.reset=earliest",
                "share.delivery.count.limit=3")
        with old.connect() as link:
            assert Worker(link).take()

        def settings():
            return " ".join(command(new, "group", "config", "workers").split())

        mirror.create()
        until(lambda: committed(new, "reset", "orders") == committed(new, "orphan", "doomed") == 3
              and "share.delivery.count.limit 3" in settings(),
              lambda: f"the groups follow: {settings()}", 60)
        commit(new, "moved", "orders", 4)
        command(new, "group", "config", "workers", "share.record.lock.duration.ms=22222")
        mirror.shows("22222 is set only here")

        command(old, "group", "delete", "reset", "moved", "--yes")
        command(old, "topic", "delete", "doomed", "--yes")
        command(old, "group", "config", "workers", "--unset=share.delivery.count.limit")
        until(lambda: committed(new, "reset", "orders") == -1
              and "share.delivery.count.limit 3" not in settings(), "the removals follow", 60, 0.3)
        assert (committed(new, "moved", "orders"), committed(new, "orphan", "doomed")) == (4, 3)
        assert "22222" in settings()


@pytest.mark.gate
def test_a_cluster_follows_a_revocation_that_it_has_missed(args, directory):
    with (running(args, sets=AUDITING, cores=1) as east,
          Cluster(args.binary, directory, sets=AUDITING) as west):
        command(east, "topic", "create", "orders")
        for user in ("first", "second"):
            grant(east, user)
        Mirror(west, east).create("--acls")
        gets(west[1], "first:orders", "second:orders")
        grant(west, "auditor")

        west.kill()
        revoke(east, "first")
        west.start_again([2, 3])
        gets(west[2], "second:orders", "auditor:orders")
        west.start_again([1])
        revoke(east, "second")
        for node in west.nodes.values():
            gets(node, "auditor:orders")


@pytest.mark.gate
@pytest.mark.needs(LAST)
def test_a_mirror_of_the_last_release_follows_revocations_after_the_upgrade(args, directory):
    def run_with(binary):
        with while_down(west):
            west.binary = binary

    with (running(args, sets=AUDITING, cores=1) as east,
          Highwater(LAST.binary, directory / "west", sets=AUDITING) as west):
        command(east, "topic", "create", "orders")
        for user in ("before", "after", "later"):
            grant(east, user)
        mirror = Mirror(west, east).create("--acls")
        gets(west, "before:orders", "after:orders", "later:orders")
        revoke(east, "before")

        run_with(args.binary)
        mirror.shows("right User:before Read on Topic orders")
        revoke(west, "before")
        revoke(east, "after")
        gets(west, "later:orders")

        # The last release keeps the ledger.
        run_with(LAST.binary)
        revoke(east, "later")
        run_with(args.binary)
        gets(west)

"""No user keeps from others the connections, the memory or the partitions that they need."""

import contextlib
import socket
from argparse import Namespace
from pathlib import Path

import pytest

from kit import greedy_user, groups, kafka, logins
from kit.connection import Connection
from kit.greedy_user import metric, used_share
from kit.messages import Message, call
from kit.records import record_batch
from kit.secure import SecureNode, Site
from kit.waiting import until
from suite import needs

from .setup import is_served, new_site, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]

CONNECTIONS, FRAME_BYTES = 200, 16 << 20
SESSION_NOT_FOUND = 70


def try_login(site: Site, user: str) -> Connection | None:
    try:
        return site.log_in(user)
    except OSError:
        return None


def silent(site: Site, source: str) -> socket.socket:
    return socket.create_connection(("127.0.0.1", site.port), 30, (source, 0))


def test_others_are_served_beside_a_user_who_holds_everything(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    sets = (
        f"connections_max={CONNECTIONS}", f"frame_bytes_max={FRAME_BYTES}", "receive_buffers_mb=32")
    with serving(site, *sets, *site.listener("SASL_PLAINTEXT")) as node:
        site.create_user("shop")
        site.allow("shop", "write", "--topic=orders")
        site.admin("topic", "create", "orders")
        batch = record_batch([bytes(1_000_000)])
        with greedy_user.holding_everything(site, FRAME_BYTES) as count:
            assert count == CONNECTIONS, f"a lone user gets {count} connections"
            until(lambda: used_share(site, node, "receive_buffer_bytes") > 0.85, "full memory")
            until(lambda: metric(site, node, "bound_met_total", "unsent_response_bytes"), "a pause")
            assert used_share(site, node, "unsent_response_bytes") < 0.6
            strangers = [silent(site, "127.0.0.2") for _ in range(20)]
            for _ in range(4):
                with until(lambda: try_login(site, "shop"), "the producer's login", 5) as shop:
                    assert [kafka.produce(shop, "orders", batch)[0] for _ in range(3)] == [0] * 3
            site.admin("user", "delete", greedy_user.USER, "--yes")
            for stranger in strangers:
                stranger.close()
            until(lambda: used_share(site, node, "connections") < 0.01, "its connections end")
            for bound in ("receive_buffer_bytes", "unsent_response_bytes"):
                assert metric(site, node, "bound_used", bound) == 0, bound
        for reason in ("share", "stalled"):
            assert metric(site, node, "connections_closed_total", reason), reason


def settled_resident_bytes(node: SecureNode) -> int:
    """Waits for the arenas' helper, which makes pages resident after a core has taken them."""
    readings = [0]

    def has_settled() -> bool:
        readings.append(node.resident_bytes())
        return readings[-1] - readings[-2] < 1 << 20

    until(has_settled, "the resident memory stops growing", interval_s=0.5)
    return readings[-1]


def test_announced_requests_do_not_make_a_core_zero_its_budget(args: Namespace, path: Path) -> None:
    site, requests = new_site(args, path), 200
    with serving(site, *site.listener("SASL_PLAINTEXT")) as node, contextlib.ExitStack() as stack:
        site.create_user(greedy_user.USER)
        held = [stack.enter_context(until(lambda: greedy_user.log_in(site), "a login"))
                for _ in range(requests)]
        before = node.resident_bytes()
        for connection in held:
            greedy_user.stall(connection)
        until(lambda: metric(site, node, "bound_used", "receive_buffer_bytes") > requests * 10**6,
              "every request has its buffer")
        grown = settled_resident_bytes(node) - before
        # On each of two cores 16 MiB, and what its arena keeps ahead.
        assert grown < 80 << 20, f"{requests} requests of 4 kB made {grown >> 20} MiB resident"


def test_silent_connections_do_not_keep_a_super_user_out(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "logins_pending_max=4"):
        for source in ("127.0.0.2", "127.0.0.1"):
            with contextlib.ExitStack() as stack:
                strangers = [stack.enter_context(silent(site, source)) for _ in range(5)]
                assert strangers[-1].recv(1) == b"", "the limit is reached"
                # They would stay for 10 s.
                assert is_served(until(lambda: try_login(site, "admin"), "the login", 7))


def test_a_principal_has_one_limit_on_all_listeners(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    second = site.listener("SSL", "client_auth=required")
    with serving(site, "connections_per_principal_max=2", *second) as node:
        site.create_user("app")
        context = logins.tls_context(site.authority, site.certificate("app"))
        address = f"127.0.0.1:{site.port + 2}"
        with site.log_in("app"), logins.connect(address, context) as certified:
            assert is_served(certified)
            assert not try_login(site, "app") and not is_served(logins.connect(address, context))
            node.line(lambda it: "connections_per_principal_max" in it, 5, "name the limit")
            admins = [site.log_in() for _ in range(3)]
            assert all(is_served(it) for it in admins)
        until(lambda: try_login(site, "app"), "a place is free again")


def test_a_fetch_session_keeps_few_unreadable_partitions(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site):
        site.create_user("app")
        app, session, codes = site.log_in("app"), 0, []
        for epoch in range(4):
            topics = [{"topic": f"t{epoch}", "partitions": [{"partition": at} for at in range(8)]}]
            response = call(app, "Fetch", 8, session_id=session, session_epoch=epoch, topics=topics)
            session = response["session_id"]
            codes.append(response["error_code"])
        assert codes == [0, 0, 0, SESSION_NOT_FOUND], codes


class PatternMember:
    """A member of KIP-848 that sends every field in every heartbeat."""

    def __init__(self, site: Site, user: str) -> None:
        self.user, self.connection, self.epoch = user, site.log_in(user), 0
        self.owned: list[Message] = []

    def count_partitions(self) -> int | None:
        response = call(
            self.connection, "ConsumerGroupHeartbeat", 1, group_id="g", member_id=self.user,
            member_epoch=self.epoch, subscribed_topic_regex="t.*", topic_partitions=self.owned,
            rebalance_timeout_ms=60_000)
        if response["error_code"]:
            return None
        self.epoch = response["member_epoch"]
        self.owned = response["assignment"]["topic_partitions"]
        return sum(len(it["partitions"]) for it in self.owned)


def test_a_pattern_follows_the_acls_through_a_restart(args: Namespace, path: Path) -> None:
    site = new_site(args, path)

    def await_shares(*shares: int) -> None:
        until(lambda: tuple(it.count_partitions() for it in members) == shares, f"shares {shares}")

    with serving(site) as node:
        site.admin("topic", "create", "t-open", "-p", 4)
        site.admin("topic", "create", "t-hidden", "-p", 12)
        for user in "ab":
            site.create_user(user)
            site.allow(user, "read", "--group=g")
        site.allow("a", "read", "--topic=t-open")
        members = [PatternMember(site, user) for user in "ab"]
        until(lambda: not groups.find_coordinator_error(members[0].connection, "g"), "coordinator")
        # The first member has everything before the second one joins.
        for _ in range(3):
            await_shares(4, 0)
        epochs = [it.epoch for it in members]
        node.kill()
        node.start_again()
        for member in members:
            member.connection = site.log_in(member.user)
        await_shares(4, 0)
        assert [it.epoch for it in members] == epochs, "the restart has caused a rebalance"
        site.allow("b", "read", "--topic=t-open", "--host=127.0.0.1")
        await_shares(2, 2)
        site.allow("a", "all", "--topic=t-open", "--deny")
        await_shares(0, 4)

"""What the checks share."""

import contextlib
import json
import os
import sys
from argparse import Namespace
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from kit import logins
from kit.connection import Connection
from kit.messages import call
from kit.secure import SecureNode, Site
from kit.waiting import until

TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED, TRANSACTION_DENIED = DENIALS = (29, 30, 31, 53)
LOGIN_FAILED = 58
SETTINGS = (
    "idle=sleep", "offsets_topic_partitions=1", "transaction_state_log_num_partitions=1",
    "group_initial_rebalance_delay_ms=0",
)


def new_site(args: Namespace, path: Path) -> Site:
    return Site(args.binary, path / "site")


@contextlib.contextmanager
def serving(site: Site, *sets: str) -> Iterator[SecureNode]:
    with SecureNode(site, [*SETTINGS, f"audit_log_file={site.directory}/audit", *sets]) as node:
        try:
            yield node
        except BaseException:
            print(node.output.tail(15), file=sys.stderr)
            raise


def audited(site: Site, event: str, *words: str) -> Any:
    """Waits for an entry that has all these words."""
    def lines() -> list[str]:
        return (site.directory / "audit").read_text().splitlines()

    def found() -> list[str]:
        return [it for it in lines() if all(word in it for word in (f'"{event}"', *words))]

    return json.loads(until(found, lambda: f"{event} with {words}, after {lines()[-2:]}", 10)[0])


def conditions(site: Site) -> list[str]:
    """By `top`, whose exit code does not depend on them."""
    view = json.loads(site.admin("top", "-d", "100ms", "--json"))
    return [it["name"] for it in view["conditions"]]


def is_served(connection: Connection) -> bool:
    try:
        return bool(call(connection, "DescribeCluster", 0)["brokers"])
    except OSError:
        return False


def verdict(site: Site, log_in: Callable[[Connection], Any], told: str) -> str:
    """`accepted`, `closed`, or the reason in the log. The client may learn only `told`."""
    with site.connect() as connection, (site.directory / "audit").open("a+") as log:
        log.seek(0, os.SEEK_END)
        try:
            response = log_in(connection)
        except ConnectionError:
            return "closed"
        if not response["error_code"]:
            return "accepted"
        assert (response["error_code"], response["error_message"]) == (LOGIN_FAILED, told), response
        lines = until(lambda: [it for it in log if "login_failed" in it], "its log entry", 10)
        return str(json.loads(lines[0])["reason"])


def outcome(site: Site, token: str) -> str:
    return verdict(site, lambda it: logins.bearer(it, token), '{"status":"invalid_token"}')

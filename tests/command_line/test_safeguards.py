"""--dry-run changes nothing, --yes goes ahead, and --watch repeats."""

import json
import os
import pty
from argparse import Namespace

import pytest

from command_line.shell import Shell, ended, on_a_node
from kit.waiting import until

pytestmark = pytest.mark.middle

SMALL = ("offsets_topic_partitions=1", "transaction_state_log_num_partitions=1")


def answer(shell: Shell, line: str, typed: str, code: int) -> str:
    """Runs a line whose standard input is a terminal; returns its standard error."""
    keyboard, terminal = pty.openpty()
    try:
        os.write(keyboard, f"{typed}\n".encode())
        return ended(shell.start(line, stdin=terminal), code)[1]
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_a_dry_run_changes_nothing_and_yes_goes_ahead(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        shell.run("highwater topic create c gone -p 1 -c cleanup.policy=compact")
        shell.run("seq -f k:%g 9 | highwater produce c -K:; highwater produce gone -m k:v -K:")
        shell.run("highwater topic delete gone --yes")
        shell.run("highwater quota set --user u producer_byte_rate=1MB")
        shell.run(f"highwater profile create p -b {broker.address}")
        shell.run("highwater group reset-offsets g --topic c --to-earliest --execute")
        quarantine = f"log quarantine list {broker.data_dir}"
        until(lambda: "gone" in shell.output(f"highwater {quarantine}"), "it is in quarantine")
        for change, look in (
            ("topic compact c --accept-loss", "consume c -o :end"),
            ("quota unset --user u producer_byte_rate", "quota list"),
            ("profile delete p", "profile list"),
            ("group reset-offsets g --topic c --to-latest", "group list --json | grep '\"lag\"'"),
            (f"log quarantine purge {broker.data_dir} --all", quarantine),
        ):
            before = shell.output(f"highwater {look}")
            assert shell.output(f"highwater {change} --dry-run --yes"), change
            assert shell.output(f"highwater {look}") == before, change
            shell.run(f"highwater {change} --yes")
            assert shell.output(f"highwater {look}") != before, change
        error = shell.run("highwater partition cancel c 0 --dry-run", code=1)[1]
        assert "c-0 is not being reassigned" in error, error


def test_commands_of_existing_scripts_do_not_prompt_on_a_terminal(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        shell.run("highwater topic create c gone -p 1 -c cleanup.policy=compact")
        shell.run("highwater produce gone -m k:v -K:; highwater topic delete gone --yes")
        quarantine = f"highwater log quarantine list {broker.data_dir}"
        until(lambda: "gone" in shell.output(quarantine), "it is in quarantine")
        purge = f"highwater log quarantine purge {broker.data_dir} --all"
        for line in ("highwater topic compact c --accept-loss", purge):
            assert "Really" not in answer(shell, line, "n", code=0)
        assert "gone" not in shell.output(quarantine)


def test_listings_repeat_with_one_line_of_json_each_time(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        shell.run("highwater config set --all-brokers authorization.mode=audit")
        shell.run("highwater topic create t gone -p 1; highwater produce gone -m x")
        shell.run("highwater produce t -m x --transactional-id a; highwater topic rm gone --yes")
        for listing in (
            "cluster describe", "transaction list", "transaction list --topic t",
            "transaction describe a", "user list", "acl list", "quota list", "profile list",
            "role list",
            f"log quarantine list {broker.data_dir}",
        ):
            lines = shell.output(f"highwater {listing} --json --watch=100ms | head -2").splitlines()
            assert len([json.loads(line) for line in lines]) == 2, f"{listing}: {lines}"

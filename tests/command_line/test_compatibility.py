"""Command lines that were written for the first release still work."""

from argparse import Namespace

import pytest

from command_line.shell import on_a_node
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.SHELL_TOOLS)]

COMMIT = "highwater group reset-offsets {} --topic t --to-earliest --execute"
READ = r"highwater consume {} -o :end -Z -f '%k=%s\n'"


def test_scripts_delete_literal_names_without_confirmation(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t -p 1; seq 5 | highwater produce t")
        for group in ("'team*'", "team1", "team2"):
            shell.run(COMMIT.format(group))
        for line in (
            "topic delete t", "topic delete-records 't*' --before 1", "group delete 'te*'",
            "group delete --regex team1", "group delete-offsets team1 --topic 't*'",
        ):
            assert "--yes" in shell.run(f"highwater {line}", 2)[1], line
        assert "Would delete" in shell.output("highwater group delete team1 --dry-run")
        assert "Deleted 2 records" in shell.output("highwater topic delete-records t --before 2")
        assert [row["group"] for row in shell.json("highwater group list 'team*'")] == ["team*"]
        assert shell.json("highwater group delete 'team*'")["deleted"] == ["team*"]
        assert shell.json("highwater group delete team1")["deleted"] == ["team1"]
        assert shell.json("highwater group delete-offsets team2 --topic t")["executed"]


def test_json_records_of_a_missing_partition_are_partitioned_by_key(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t -p 3")

        def produce(flags: str, *partitions: int) -> tuple[list[str], str]:
            records = [f"""-m '{{"key":"k","value":"v","partition":{p}}}'""" for p in partitions]
            out, errors = shell.run(
                f"highwater produce t --json --report {flags} {' '.join(records)}"
                " | jq -s 'sort_by(.record)[].partition'"
            )
            return out.split(), errors

        (by_key,), errors = produce("--ignore-partition", 7)
        assert not errors, errors
        other = (int(by_key) + 1) % 3
        assert produce("--ignore-partition", other)[0] == [by_key]
        partitions, errors = produce("", 7, other, 8)
        assert partitions == [by_key, str(other), by_key], partitions
        assert errors.count("warning") == 1 and "--ignore-partition" in errors, errors
        explicit = """highwater produce t --json -p 7 -m '{"value":"v"}'"""
        assert "no partition 7" in shell.run(explicit, 1)[1]


def test_a_key_is_never_taken_for_a_separator(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        for number, (flags, stored) in enumerate((
            ("-K :", r"a=b\c"),
            ("--key-separator '\\'", "a:b=c"),
            ("--key :", r":=a:b\c"),
            ("-k :", r":=a:b\c"),
            ("-k x", r"x=a:b\c"),
            ("-k : -K ,", r":=a:b\c"),
        )):
            shell.run(f"highwater topic create t{number} -p 1")
            errors = shell.run(rf"echo 'a:b\c' | highwater produce t{number} {flags}")[1]
            assert not errors, f"{flags}: {errors}"
            assert shell.output(READ.format(f"t{number}")) == f"{stored}\n", flags

"""Files of other tools, as Unix and Windows save them."""

import json
from argparse import Namespace
from collections.abc import Iterator

import pytest

from command_line.shell import Shell, on_a_cluster, on_a_node

pytestmark = pytest.mark.middle

NEW_YEAR_MS = 1_767_225_600_000
KCAT = (
    '{"topic":"old","partition":0,"offset":7,"tstype":"create","ts":1767225600000,"broker":1,'
    '"headers":["h","x"],"key":"k","payload":"tä"}\n'
)
RPK = json.dumps({
    "topic": "old", "key": "k", "value": "tä", "headers": [{"key": "h", "value": "x"}],
    "timestamp": NEW_YEAR_MS, "partition": 0, "offset": 7,
}, indent=2, ensure_ascii=False) + "\n"
IN_SECONDS = '{"key": "k", "value": "tä", "headers": {"h": "x"}, "timestamp": 1767225600}\n'


def saved(shell: Shell, text: str) -> Iterator[str]:
    """Writes the text into a file in each form, and yields the file's name."""
    for name, ending, encoding in (
        ("unix", "\n", "utf-8"), ("notepad", "\r\n", "utf-8-sig"),
        ("powershell", "\r\n", "utf-16"), ("mac", "\r", "utf-8"),
    ):
        (shell.directory / name).write_bytes(text.replace("\n", ending).encode(encoding))
        yield name


def test_produce_reads_the_json_of_kcat_rpk_and_consume(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t -p 1 -c retention.ms=-1")
        shell.run("highwater produce t --key k -m tä -H h=x --timestamp 1767225600")
        text = KCAT + RPK + IN_SECONDS + shell.output("highwater consume t -o :end --pretty")
        for name in saved(shell, text):
            assert shell.run(f"highwater produce t --json < {name}") == ("", "")
        records = shell.output(r"highwater consume t -o :end -f '%k %s %h %T\n'").splitlines()
        assert records == [f"k tä h=x {NEW_YEAR_MS}"] * 17, records
        for name in saved(shell, RPK + '{"vaule": 1}\n'):
            error = shell.run(f"highwater produce t --json {name}", code=1)[1]
            assert f"line {len(RPK.splitlines()) + 1}: " in error, error
        warning = shell.run("highwater produce t mac")[1]
        assert not warning and "CR alone" in shell.run("highwater produce t < mac")[1]


def test_a_file_in_another_encoding_is_rejected_with_its_name_and_line(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t -p 1")
        for command, text, code in (
            ("produce t -m a -F", "acks=all\nclient.id=bär\n", 2),
            ("group reset-offsets bär --from-file", "g,t,0,0\nbär,t,0,0\n", 2),
            ("partition move --from-file", '{"version": 1,\n"partitions": ["bär"]}\n', 2),
            ("serve --check -c", "cores = 1\n# bär\n", 1),
            ("produce t --json", '[\n{"value": "bär"}]\n', 1),
        ):
            for encoding, line in (("latin-1", 2), ("utf-16-le", 1), ("utf-16-be", 1)):
                (shell.directory / "saved").write_bytes(text.encode(encoding))
                error = shell.run(f"highwater {command} saved", code)[1]
                assert f"saved: line {line}" in error, (command, encoding, error)
                assert "as UTF-8" in error, (command, encoding, error)
        assert "no record" in shell.run("highwater consume t -o :end", code=3)[1]


def test_an_export_of_several_groups_resets_the_named_one(args: Namespace) -> None:
    with on_a_node(args, ["offsets_topic_partitions=1"]) as (shell, _):
        shell.run("highwater topic create t -p 1; seq 9 | highwater produce t")
        for name in saved(shell, 'other,t,0,2\n"a, b",t,0,5\nthird,t,0,7\n'):
            plan = shell.json(f"highwater group reset-offsets 'a, b' --from-file {name}")
            assert [it["new_offset"] for it in plan["partitions"]] == [5], plan
        error = shell.run("highwater group reset-offsets g --from-file unix --execute", code=2)[1]
        assert 'no row of group "g"' in error, error


def test_a_plan_of_kafka_moves_all_of_its_partitions_or_none(args: Namespace) -> None:
    def plan(*replicas: list[int]) -> str:
        return json.dumps({"version": 1, "partitions": [
            {"topic": "t", "partition": index, "replicas": it, "log_dirs": ["any"] * len(it)}
            for index, it in enumerate(replicas)
        ]}, indent=2)

    with on_a_cluster(args) as (shell, _):
        shell.run("highwater topic create t -p 2 -r 1")
        for name in saved(shell, plan([3, 1], [2, 3])):
            moves = shell.json(f"highwater partition move --from-file {name} --dry-run")["moves"]
            assert [it["brokers"] for it in moves] == [[3, 1], [2, 3]], moves
        (shell.directory / "wrong").write_text(plan([1, 2, 3], [9]), encoding="utf-8")
        assert "9" in shell.run("highwater partition move --from-file wrong", code=1)[1]
        before = shell.json("highwater topic describe t")["partitions"]
        assert [len(it["replicas"]) for it in before] == [1, 1], before
        shell.run("highwater partition move --reassignment-json-file unix")
        after = shell.json("highwater topic describe t")["partitions"]
        assert [it["replicas"] for it in after] == [[3, 1], [2, 3]], after


def test_a_file_with_a_schema_is_read_like_standard_input(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        files = {
            "tick.avsc": '/* Version 2 */\n{"type": "record", "name": "Tick", // One field.\n'
                         ' "fields": [{"name": "n", "type": "long"}]}',
            "lines.jsonl": '{"n": 1}\r\n\r\n{"n": 2}\r\n',
            "indented.json": '{\n  "n": 3\n}\n',
        }
        for name, text in files.items():
            (shell.directory / name).write_text(text)
        shell.run("highwater topic create t -p 1")
        shell.run("highwater produce t lines.jsonl indented.json --value-schema tick.avsc@none")
        out = shell.output("highwater consume t -o :end --value-schema tick.avsc")
        assert out.split() == ['{"n":1}', '{"n":2}', '{"n":3}']

"""Settings files of other clients, addresses and paths, as people write them."""

from argparse import Namespace

import pytest

from command_line.shell import on_a_node
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.SHELL_TOOLS)]

APPLICATION = """\
key.deserializer=org.apache.kafka.common.serialization.StringDeserializer
group.id=billing
group.instance.id=billing-1
transactional.id=billing-tx
"""
SPRING = """\
server.port=8080
spring.kafka.consumer.group-id=billing
spring.kafka.producer.transaction-id-prefix=billing-tx
"""


def test_a_setting_counts_in_every_place_and_the_nearest_wins(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t && highwater produce t -m first")
        records = """printf '{"value":"aborted"}\\n{\\n'"""
        shell.run(f"! {records} | highwater produce t --json --transactional-id x")
        text = "# für\risolation.level=READ_COMMITTED\rcheck.crcs=true\r"
        (shell.directory / "c").write_bytes(text.encode())
        (shell.directory / "u").write_text("isolation.level=read_uncommitted\n")
        shell.run("highwater profile create p -b $HIGHWATER_BOOTSTRAP_SERVER --command-config=~/c")
        for flags in ("-F c", "--command-config c", "--profile p", "--command-config u -F c", ""):
            assert shell.run(f"highwater consume t -o :end {flags}") == ("first\n", ""), flags
        for flags in ("-F u", "--profile p -F u", "-F c -X isolation.level=read_uncommitted"):
            assert shell.output(f"highwater consume t -o :end {flags}") == "first\naborted\n", flags


def test_an_unknown_key_gets_a_suggestion(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t && printf 'akcs=all\\nlinger.ms=1' > f")
        for flags, code in (("-F f", 2), ("-X akcs=all", 2), ("--command-config f", 0)):
            said = shell.run(f"highwater produce t -m a {flags}", code)[1]
            assert "did you mean acks?" in said, (flags, said)
        for key in ("sasl.password", "ssl.key.password"):
            said = shell.run(f"highwater produce t -m a -X {key}=hunter", 2)[1]
            assert key in said and "hunter" not in said, said


def test_a_file_without_a_known_setting_stops_the_command(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t")
        (shell.directory / "empty").write_text("")
        (shell.directory / "foreign").write_text("version: 7\nbrokers:\n  - staging:9092\n")
        for name in ("empty", "foreign"):
            for command in ("topic delete t --yes --command-config", "produce t -m a -F"):
                assert "has no setting" in shell.run(f"highwater {command} {name}", 2)[1]
        shell.run("highwater topic describe t")


def test_a_command_does_not_act_as_the_application_of_a_file(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t")
        files = {"java": APPLICATION, "spring": SPRING, "plain": "group.id=billing\n"}
        for name, text in files.items():
            (shell.directory / name).write_text(text)
        for flags in ("-F java", "-F spring", "--command-config java"):
            said = shell.run(f"highwater produce t -m a {flags}")[1]
            assert "pass --transactional-id" in said, (flags, said)
        for flags in ("-F java", "-F spring", "-F plain", "--command-config plain"):
            out, said = shell.run(f"highwater consume t -o :1 {flags}")
            assert out == "a\n" and "pass --group" in said, (flags, out, said)
        assert "billing" not in shell.output("highwater group list; highwater transaction list")

        read = "highwater consume t --from-beginning -e"
        assert "pass --instance-id" in shell.run(f"{read} -F java --group other")[1]
        assert shell.output(f"{read} --group billing -X enable.auto.commit=false") == "a\n" * 3
        assert shell.output(f"{read} -X group.id=billing") == "a\n" * 3
        shell.run(f"{read} --group billing", 3)


def test_a_scheme_is_understood_or_rejected(args: Namespace) -> None:
    with on_a_node(args) as (shell, broker):
        shell.run(f"highwater topic list -b PLAINTEXT://{broker.address}")
        reasons = {"SSL": "asks for TLS", "SASL_PLAINTEXT": "asks for SASL", "http": "scheme"}
        for scheme, words in reasons.items():
            said = shell.run(f"highwater topic list -b {scheme}://{broker.address}", 2)[1]
            assert words in said, said
        said = shell.run("highwater serve --data-dir d --listen SSL://127.0.0.1:0", 1)[1]
        assert "allowed is HOST:PORT" in said, said


def test_a_tilde_is_the_home_directory(args: Namespace) -> None:
    with on_a_node(args) as (shell, _):
        line = "highwater cluster format --node-id 1 --voters 1@127.0.0.1"
        line += " --cluster-id $(highwater cluster random-id)"
        shell.run(f"{line} --data-dir=~/data")
        assert (shell.directory / "data").is_dir() and not (shell.directory / "~").exists()
        assert "full path" in shell.run(f"{line} --data-dir=~bob/data", 2)[1]
        serve = "highwater serve --listen 127.0.0.1:0 --set 'data_dir=~bob/data'"
        assert "full path" in shell.run(serve, 1)[1]


def test_a_misspelt_profile_is_an_error_beside_an_address(args: Namespace) -> None:
    with on_a_node(args) as (shell, broker):
        shell.run(f"highwater profile create staging -b {broker.address}")
        for command in ("topic list", "consume t"):
            said = shell.run(f"highwater {command} --profile stagign -b {broker.address}", 2)[1]
            assert 'did you mean "staging"?' in said, said

"""Stock clients that SIGSTOP freezes while they fetch, as on a paused host."""

import json
import signal
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from kit import apache_kafka, environments, machine
from kit.records import record_batch
from kit.secure import PASSWORD
from kit.secure_clients import JAVA
from kit.server import Server
from kit.waiting import until

from . import requests
from .scenario import RECORDS, scenario
from .stage import EVENTS, HISTORY, Stage

START_S, FREEZES_MAX = 120, 5


def start(stage: Stage, *command: object) -> Server:
    program = Server(command, ready=lambda _: None)
    stage.careless.callback(program.kill)
    return program


def freeze(stage: Stage, programs: Sequence[Server], sign: str) -> str:
    """Stops each program once it prints the sign, and gives its pending fetches large records."""
    tick = requests.produce(EVENTS, [0], record_batch())
    running: list[Server] = []

    def stop_those_that_read() -> bool:
        for program in list(running):
            assert program.is_running(), program.output.tail()
            if sign in program.output.tail():
                # It needs a moment to send its next fetch.
                time.sleep(0.1)
                program.process.send_signal(signal.SIGSTOP)
                running.remove(program)
                stage.feed()
        stage.operator.ask(tick)
        return not running

    for _ in range(FREEZES_MAX):
        running[:] = programs
        for program in programs:
            program.process.send_signal(signal.SIGCONT)
        until(stop_those_that_read, lambda: f"a record, after {running[0].output.tail()}",
              START_S, 0.1)
        # A program may have stopped between two fetches, or its socket took the whole response.
        time.sleep(0.2)
        if any(map(stage.metrics().held_by_careless, RECORDS)):
            break

    for _ in range(stage.feeds_to_overflow()):
        stage.feed()
    assert all(machine.is_stopped(program.process.pid) for program in programs)
    return f"stopped processes: {len(programs)}"


def login(stage: Stage) -> dict[str, object]:
    return {
        "bootstrap.servers": f"127.0.0.1:{stage.port}", "sasl.mechanism": "SCRAM-SHA-256",
        "security.protocol": "SASL_SSL" if stage.variant.has_tls else "SASL_PLAINTEXT",
    }


@scenario(*RECORDS)
def stopped_librdkafka(stage: Stage) -> Iterator[str]:
    """Each unit of the scale is a process with two clients of each kind."""
    python, programs = environments.TESTS.install(), []
    stage.create_history()
    for number in range(stage.variant.scale):
        settings = login(stage) | {
            "sasl.username": stage.users[number % len(stage.users)], "sasl.password": PASSWORD,
            "ssl.ca.location": str(stage.site.authority), "socket.receive.buffer.bytes": 64 << 10,
            "log_level": 3,
        }
        programs.append(start(stage, python, Path(__file__).with_name("librdkafka"),
                              json.dumps(settings), EVENTS, HISTORY, 2))
    yield freeze(stage, programs, "ready\n")


@scenario(*RECORDS)
def stopped_java(stage: Stage) -> Iterator[str]:
    """Kafka's console tools. Each is a JVM, so their number does not grow with the scale."""
    apache_kafka.fetch()
    stage.create_history()
    module, file = f"{JAVA}.scram.ScramLoginModule required", stage.site.directory / "java"
    settings = login(stage) | {
        "sasl.jaas.config": f'{module} username="{stage.users[0]}" password="{PASSWORD}";',
        "ssl.truststore.type": "PEM", "ssl.truststore.location": stage.site.authority,
        "fetch.max.wait.ms": 2000,
    }
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))

    def console(tool: str, topic: str, *flags: str) -> Server:
        return start(
            stage, apache_kafka.SCRIPT, "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
            f"org.apache.kafka.tools.consumer.{tool}", "--command-config", file,
            "--bootstrap-server", settings["bootstrap.servers"], "--topic", topic,
            "--group", f"{topic}-{tool}", "--formatter-property", "print.value=false",
            "--formatter-property", "print.offset=true", *flags)

    programs = [console("ConsoleConsumer", EVENTS), console("ConsoleShareConsumer", EVENTS),
                console("ConsoleConsumer", HISTORY, "--from-beginning")]
    yield freeze(stage, programs, "Offset:")

"""What surrounds a node cannot end or stop it: readers of its log, signals, limits, taken ports.

And where the surroundings make a start impossible, its error is one sentence with the remedy, and
it leaves the data directory as it was.
"""

import contextlib
import functools
import hashlib
import json
import os
import re
import resource
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from kit import commands, machine, operations
from kit.checks import running
from kit.highwater import ENVIRONMENT, Highwater, refused_start
from kit.kafka import create_topic, produce
from kit.records import record_batch
from kit.refused_calls import refuse_io_uring
from kit.server import Server
from node import locked_memory
from suite import needs

pytestmark = pytest.mark.middle

SERVES_S = 20


def node(args, data_dir, stderr, **options):
    """A node whose log goes where a check wants it; standard output has the ready line."""
    # As an operator who sets nothing has it.
    environment = {"HIGHWATER_LOG_FORMAT": "auto"}
    return Highwater(
        args.binary, data_dir, cores=1, stderr=stderr, environment=environment, **options
    )


def serves(broker, name):
    """It takes a record, and closes connections that send nonsense, which it logs."""
    for _ in range(3):
        with broker.connect(SERVES_S) as connection:
            connection.socket.sendall(b"\x7f\xff\xff\xff nonsense")
            assert connection.is_closed(), "it answers nonsense"
    with broker.connect(SERVES_S) as connection:
        create_topic(connection, name)
        assert produce(connection, name, record_batch()) == (0, 0)


def test_a_log_whose_reader_is_gone_ends_nothing(args, data_dir):
    read, write = os.pipe()
    with node(args, data_dir, write) as broker:
        os.close(write)
        os.close(read)
        serves(broker, "unheard")


def test_a_log_whose_reader_stands_still_stops_nothing(args, data_dir):
    read, write = os.pipe()
    os.set_blocking(write, False)
    with node(args, data_dir, write, sets=["log_level=trace"]) as broker:
        # There is no reader; the pipe is filled, and then it is a blocking one as any other.
        try:
            while True:
                os.write(write, b"x" * 4096)
        except BlockingIOError:
            os.set_blocking(write, True)
        os.close(write)
        serves(broker, "unheard")
        print(f"    it ended {broker.stop():.1f} s after SIGTERM")
    os.close(read)


def test_a_log_on_a_full_disk_ends_nothing(args, data_dir):
    with open("/dev/full", "w", encoding="utf-8") as full, node(args, data_dir, full) as broker:
        serves(broker, "unheard")


@contextlib.contextmanager
def small_memory():
    """A directory on a tmpfs of 64 KiB."""
    with machine.directory("log") as mount:
        machine.run("mount", "-t", "tmpfs", "-o", "size=64k", "none", mount)
        try:
            yield mount
        finally:
            subprocess.run(["umount", mount], check=False)


def fill_up(file):
    with file.open("wb", buffering=0) as ballast, contextlib.suppress(OSError):
        while ballast.write(b"x" * 4096):
            pass


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_lost_lines_are_told_when_the_log_can_be_written_again(args, data_dir):
    with small_memory() as mount:
        path, ballast = mount / "log", mount / "ballast"
        with path.open("a") as log, node(args, data_dir, log, sets=["log_level=debug"]) as broker:
            fill_up(ballast)
            # More than what is left of the log's last page.
            for at in range(20):
                serves(broker, f"unheard-{at}")
            ballast.unlink()
            serves(broker, "heard")
        said = path.read_text(encoding="utf-8")
        lost = re.search(r'"lines":([0-9]+)', said)
        assert lost and int(lost[1]) > 0, said[-2000:]
        assert "stopped cleanly" in said


def hangups(how):
    """What a process does about SIGHUP: these checks may run under nohup themselves."""
    return lambda: signal.signal(signal.SIGHUP, how)


def test_a_hangup_stops_in_order(args, data_dir):
    path = data_dir.with_suffix(".log")
    with path.open("w") as log, node(args, data_dir, log, before=hangups(signal.SIG_DFL)) as broker:
        broker.stop(signal.SIGHUP)
    said = path.read_text(encoding="utf-8")
    path.unlink()
    assert "stopped cleanly" in said


def test_nohup_is_obeyed(args, data_dir):
    heedless = hangups(signal.SIG_IGN)
    with node(args, data_dir, subprocess.DEVNULL, before=heedless) as broker:
        broker.process.send_signal(signal.SIGHUP)
        serves(broker, "stays")


def refused(args, data_dir, *wanted, **options):
    """A start that must fail, and the words of its error."""
    print(f"    {refused_start(args.binary, data_dir, *wanted, **options)}")


def test_a_taken_port_leaves_a_clean_directory_clean(args, data_dir):
    with running(args, data_dir=data_dir) as broker, broker.connect() as connection:
        create_topic(connection, "kept")
    before = contents(data_dir)
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        refused(args, data_dir, f"127.0.0.1:{port}", "another process uses the port", port=port)
    assert contents(data_dir) == before, "the directory has changed"
    with running(args, data_dir=data_dir) as broker:
        recovered = [line for line in broker.log if "recovered" in line]
        assert recovered and all("clean=true" in line for line in recovered), recovered


def contents(directory):
    """Every file with the digest of its bytes."""
    files = [path for path in Path(directory).rglob("*") if path.is_file()]
    return {path: hashlib.sha256(path.read_bytes()).hexdigest() for path in files}


def open_files(soft, hard):
    return lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_too_few_descriptors_are_refused_with_the_number(args, data_dir):
    words = ("open files is 64", "needs", "LimitNOFILE")
    refused(args, data_dir, *words, before=open_files(64, 64))
    # A low soft limit is raised to the hard one.
    low = open_files(64, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    with node(args, data_dir, subprocess.DEVNULL, before=low) as broker:
        serves(broker, "raised")


def test_a_budget_beyond_the_memory_is_refused_with_the_keys(args, data_dir):
    refused(args, data_dir, "tail_cache_mb (8388608", "MiB", sets=["tail_cache_mb=8388608"])


def test_what_is_wrong_in_the_configuration_is_said_by_key_and_origin(args, data_dir):
    refused(args, data_dir, "log_level", "inof", "command line", sets=["log_level=inof"])
    refused(args, data_dir, "did you mean num_partitions", sets=["num_partition=1"])
    wrong = {"HIGHWATER_CONNECTION_REQUESTS_MAX": "many"}
    refused(args, data_dir, "connection_requests_max", *wrong, environment=wrong)


def test_clients_of_another_language_are_named_in_the_log_and_counted(args, data_dir):
    with running(args, data_dir=data_dir) as broker, broker.connect() as connection:
        host, port = connection.socket.getsockname()
        connection.socket.sendall(bytes.fromhex("160301020001000001fc0303"))
        assert connection.is_closed()
        told = operations.get(broker, "/metrics")
        counted = re.findall(r'closed_total\{core="\d",reason="tls"\} (\d)', told)
        assert sorted(counted) == ["0", "1"], counted
    told = [line for line in broker.log if f"{host}:{port}" in line]
    assert told and "INFO" in told[0] and "TLS" in told[0], told


def test_a_node_and_client_commands_work_where_io_uring_is_refused(args, data_dir):
    forced = {"HIGHWATER_IO_DRIVER": "io_uring"}
    refused(args, data_dir, "io_uring", "seccomp", before=refuse_io_uring, environment=forced)
    with running(args, before=refuse_io_uring) as broker:
        assert 'highwater_io_driver_info{driver="epoll"} 1' in operations.get(broker, "/metrics")
        for words, text in (
            (("topic", "create", "greetings"), None),
            (("produce", "greetings"), "hello\n"),
            (("consume", "greetings", "--from-beginning", "--exit-at-end"), None),
        ):
            said = commands.output(
                args.binary, *words, address=broker.address, stdin=text, preexec_fn=refuse_io_uring
            )
        assert said == "hello\n", said
    assert sum("falling back to epoll" in line for line in broker.log) == 1, broker.log


def test_a_node_starts_with_little_locked_memory_and_in_any_cpuset(args, data_dir):
    def restrict(locked_bytes):
        locked_memory.limit_to(locked_bytes)
        os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})

    for cores, locked_bytes in ((1, 64 << 10), (24, 8 << 20), (4, 0)):
        before = functools.partial(restrict, locked_bytes)
        sets = ["tail_cache_mb=16", "pin_cores=true"]
        with running(args, data_dir, cores=cores, sets=sets, before=before) as broker:
            serves(broker, f"on-{cores}")
        assert cores > 1 or not any("could not be pinned" in line for line in broker.log)


def test_helper_threads_keep_off_the_cpu_of_a_shard(args, data_dir):
    allowed = os.sched_getaffinity(0)
    if len(allowed) < 2:
        pytest.skip("it needs two CPUs")
    sets = ["pin_cores=true", f"first_core={max(allowed)}"]
    with running(args, data_dir, cores=1, sets=sets) as broker:
        for task in Path(f"/proc/{broker.process.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name = (task / "comm").read_text().strip()
                cpus = os.sched_getaffinity(int(task.name))
                if name == "core-0":
                    assert cpus == {max(allowed)}, (name, cpus)
                elif name in ("file-io-0", "bulk-io-0"):
                    assert cpus > {max(allowed)}, "they may use the spare CPUs and their shard's"
                elif not name.startswith("iou-"):
                    assert max(allowed) not in cpus, (name, cpus)


def test_doctor_measures_an_idle_directory_and_leaves_nothing(args, data_dir):
    words = ("doctor", "--measure", "--seconds", 1, "--json", "--data-dir", data_dir)
    report = json.loads(commands.run(args.binary, *words).stdout)
    assert "measurements" in report, report["checks"][-1]
    found = report["measurements"]
    assert set() < {it["cpu"] for it in found["cpus"]} <= os.sched_getaffinity(0), found
    for writes in (found["device"], found["broker"]):
        assert 0 < writes["p50_us"] <= writes["p99_us"] and writes["bytes_per_second"] > 0, found
    assert not os.listdir(data_dir)
    with running(args, data_dir):
        refused = commands.run(args.binary, *words)
    assert refused.returncode == 1 and "a node is running" in refused.stdout, refused.stdout


def test_tune_prints_a_shell_script(args, data_dir):
    script = commands.output(args.binary, "tune", "--data-dir", data_dir / "absent")
    subprocess.run(["sh", "-n"], input=script, text=True, check=True)
    assert "# Mount options" in script and not os.listdir(data_dir), script


def test_doctor_tells_a_closed_directory_from_one_without_direct_io(args, data_dir):
    data_dir.chmod(0o500)
    with machine.as_nobody(args.binary) as words:
        done = commands.run(*words, "doctor", "--data-dir", data_dir, cwd="/")
    assert done.returncode == 1 and "Permission denied" in done.stdout, done
    assert "direct I/O" not in done.stdout, done.stdout


class DevNode(Server):
    NAME = "highwater dev"
    READY = re.compile("Ctrl-C")


def test_a_killed_dev_node_leaves_nothing_for_long(args, directory):
    parent = directory
    environment = ENVIRONMENT | {"TMPDIR": str(parent)}
    for how, left in ((signal.SIGKILL, 1), (signal.SIGHUP, 0), (signal.SIGTERM, 0)):
        address = f"127.0.0.1:{machine.free_port()}"
        command = [args.binary, "dev", "--listen", address]
        node = DevNode(command, environment, before=hangups(signal.SIG_DFL))
        node.process.send_signal(how)
        node.process.wait(node.STOP_S)
        found = list(parent.iterdir())
        assert len(found) == left, (how, found)

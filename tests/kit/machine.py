"""Small matters of the operating system: tools, ports, open files, memory, caches, directories."""

import contextlib
import os
import resource
import shutil
import subprocess
import tempfile
from pathlib import Path

from kit import addresses


def run(*command, cwd=None):
    """The output of a tool; RuntimeError has the reason of a failure."""
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        words, said = " ".join(map(str, command)), done.stderr.strip() or done.stdout.strip()
        raise RuntimeError(f"{words}: {said}")
    return done.stdout.strip()


def environment(added: dict[str, str] | None = None) -> dict[str, str]:
    """For a new process. Unlike a copy of `os.environ`, it works in a thread that outlives a test:
    pytest removes a variable of its own between two tests."""
    found = ((name, os.environ.get(name)) for name in os.environ)
    return {name: value for name, value in found if value is not None} | (added or {})


def free_port():
    """A TCP port that no other test gets."""
    return addresses.ports(1)


def free_ports(count=2):
    """The first of so many such ports in a row."""
    return addresses.ports(count)


def raise_open_files(wanted):
    """Raises the limit of open files as far as `wanted`, if it may be; the limit that holds then.

    Processes that are started inherit it.
    """
    soft, hard = (
        float("inf") if limit == resource.RLIM_INFINITY else limit
        for limit in resource.getrlimit(resource.RLIMIT_NOFILE)
    )
    if soft >= wanted:
        return soft
    new = min(wanted, hard)
    kept = resource.RLIM_INFINITY if hard == float("inf") else hard
    resource.setrlimit(resource.RLIMIT_NOFILE, (new, kept))
    return new


def process_bytes(process_id, name):
    """A size of a running process, as /proc/PID/status names it: VmRSS, VmHWM."""
    with open(f"/proc/{process_id}/status", encoding="ascii") as status:
        for line in status:
            if line.startswith(f"{name}:"):
                return int(line.split()[1]) * 1024
    raise ValueError(f"/proc/{process_id}/status has no {name}")


def process_ticks(process_id):
    """CPU time that a running process has used, in clock ticks."""
    with open(f"/proc/{process_id}/stat", encoding="ascii") as stat:
        # The name, in parentheses, may hold spaces; user and system time are fields 14 and 15.
        fields = stat.read().rpartition(")")[2].split()
    return int(fields[11]) + int(fields[12])


def children(process_id):
    """The process ids of a process's children."""
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            if int(stat.read_text().rpartition(")")[2].split()[1]) == process_id:
                found.append(int(stat.parent.name))
    return found


def drop_page_cache(path):
    """Drops the cached pages of a file, or of all files below a directory."""
    path = Path(path)
    files = [path] if path.is_file() else [file for file in path.rglob("*") if file.is_file()]
    for file in files:
        descriptor = os.open(file, os.O_RDONLY)
        try:
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        finally:
            os.close(descriptor)


@contextlib.contextmanager
def as_nobody(program):
    """Words that run a copy of a program as a user who may not write everywhere, as root may."""
    wrapper = []
    if os.getuid() == 0:
        wrapper = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
    with directory("program") as reachable:
        reachable.chmod(0o755)
        yield [*wrapper, shutil.copy(program, reachable)]


@contextlib.contextmanager
def directory(purpose, where=None, keep=False, keep_failed=False):
    """A fresh directory, gone at the end unless it is to be kept, always or after a failure."""
    path = Path(tempfile.mkdtemp(prefix=f"highwater-{purpose}-", dir=where)).resolve()
    failed = True
    try:
        yield path
        failed = False
    finally:
        if not keep and not (failed and keep_failed):
            shutil.rmtree(path, ignore_errors=True)


def is_stopped(process_id):
    """Whether every thread stands still: SIGSTOP takes them a moment after it was sent."""
    stats = Path(f"/proc/{process_id}/task").glob("*/stat")
    return all(stat.read_text().rpartition(")")[2].split()[0] == "T" for stat in stats)

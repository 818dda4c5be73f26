"""The seccomp profiles of the tests, and the calls that seccomp.json has to allow."""

import ctypes
import errno
import json
import re
from pathlib import Path

from kit.binary import ROOT
from kit.packages import run
from packager import COMPOSE

PROFILE = json.loads((COMPOSE / "seccomp.json").read_text())
ALLOWED = {name for rule in PROFILE["syscalls"] for name in rule["names"]}
# seccomp.json, but a missing call kills the process, which could otherwise ignore the error.
# Seccomp cannot read the flags of clone3, so it has to fail; glibc then uses clone.
STRICT_PROFILE = {"defaultAction": "SCMP_ACT_KILL_PROCESS", "syscalls": [
    *PROFILE["syscalls"],
    {"action": "SCMP_ACT_ERRNO", "errnoRet": errno.ENOSYS, "names": ["clone3"]},
]}
# What the runtimes' default profiles forbid of the calls that a node would use.
RUNTIME_PROFILE = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
    {"action": "SCMP_ACT_ERRNO", "names": ["io_uring_setup", "pidfd_getfd", "cachestat"]},
]}
# Rust's standard library links it for an option of child processes that the node does not use.
UNUSED = {"chroot"}
# Functions that make calls of other names.
CALLS_OF = {
    "eventfd": ["eventfd2"], "futimens": ["utimensat"], "nice": ["getpriority", "setpriority"],
    "posix_fadvise": ["fadvise64"], "posix_fallocate": ["fallocate"],
    "pthread_setschedparam": ["sched_setscheduler"], "recv": ["recvfrom"], "send": ["sendto"],
    "sigaction": ["rt_sigaction"], "signal": ["rt_sigaction"], "signalfd": ["signalfd4"],
    "sigprocmask": ["rt_sigprocmask"], "sigtimedwait": ["rt_sigtimedwait"], "statvfs": ["statfs"],
    "waitpid": ["wait4"],
}


def _imported(program: Path) -> set[str]:
    symbols = run(["nm", "--dynamic", "--undefined-only", "--without-symbol-versions", program])
    names = {line.split()[-1] for line in symbols.splitlines()}
    return names | {name.replace("64", "") for name in names}


def _in_source() -> set[str]:
    """The calls that bypass the C library: those by number, and those of rustix."""
    found: set[str] = set()
    for top in ("client", "engine", "net"):
        for path in (ROOT / top).glob("*/src/**/*.rs"):
            text = path.read_text()
            found.update(name.lower() for name in re.findall(r"\bSYS_(\w+)", text))
            for names in re.findall(r"\brustix::\w+::(\w+|\{[^}]*\})", text):
                found.update(re.findall(r"\w+", names))
    return found


def calls_of(program: Path) -> set[str]:
    """The system calls that the program's code names, whether or not a test reaches them."""
    number_of = ctypes.CDLL("libseccomp.so.2").seccomp_syscall_resolve_name
    names = _imported(program) | _in_source()
    calls = {call for name in names for call in CALLS_OF.get(name, [name])}
    return {call for call in calls if number_of(call.encode()) >= 0}

"""A process whose kernel refuses a system call, as the policies of many containers do."""

import ctypes
import errno
import struct

# On every architecture.
SYS_IO_URING_SETUP, SYS_PIDFD_GETFD = 425, 438
PR_SET_NO_NEW_PRIVS, PR_SET_SECCOMP, SECCOMP_MODE_FILTER = 38, 22, 2
LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, FAIL = 0x7FFF0000, 0x00050000


def refuse(system_call):
    """From here on this process and its children get EPERM.

    seccomp(2) and bpf(4) explain what is written here.
    """
    program = b"".join(
        struct.pack("=HBBI", *instruction)
        for instruction in (
            (LOAD_WORD, 0, 0, 0),  # The number of the system call.
            (JUMP_IF_EQUAL, 0, 1, system_call),
            (RETURN, 0, 0, FAIL | errno.EPERM),
            (RETURN, 0, 0, ALLOW),
        )
    )
    memory = ctypes.create_string_buffer(program, len(program))
    filter_program = struct.pack("@HP", len(program) // 8, ctypes.addressof(memory))
    libc = ctypes.CDLL(None, use_errno=True)
    for arguments in ((PR_SET_NO_NEW_PRIVS, 1), (PR_SET_SECCOMP, SECCOMP_MODE_FILTER)):
        words = [ctypes.c_ulong(word) for word in arguments[1:]]
        last = filter_program if arguments[0] == PR_SET_SECCOMP else ctypes.c_ulong(0)
        if libc.prctl(arguments[0], *words, last, ctypes.c_ulong(0), ctypes.c_ulong(0)) != 0:
            raise OSError(ctypes.get_errno(), "no seccomp filter")


def refuse_io_uring():
    """For `preexec_fn`."""
    refuse(SYS_IO_URING_SETUP)


def refuse_pidfd_getfd():
    """For `preexec_fn`."""
    refuse(SYS_PIDFD_GETFD)

"""Limits what the calling process may lock, also if it runs as root."""

import ctypes
import resource

PR_CAPBSET_DROP, CAP_IPC_LOCK = 24, 14


def limit_to(locked_bytes: int) -> None:
    """For a server's `before`. The limit stays within the present hard one."""
    limit = min(locked_bytes, resource.getrlimit(resource.RLIMIT_MEMLOCK)[1] % 2**64)
    resource.setrlimit(resource.RLIMIT_MEMLOCK, (limit, limit))
    # Root's capability would lift the limit.
    ctypes.CDLL(None).prctl(PR_CAPBSET_DROP, ctypes.c_ulong(CAP_IPC_LOCK), 0, 0, 0)

"""Free ports below the ephemeral range. A client that reconnects to an ephemeral port of a stopped broker can be
assigned that port itself, which blocks the broker's restart."""

import fcntl
import os
import random
import socket
import tempfile

_FIRST, _END = 20000, 32000
# Each byte of this file is the lock of one port. These locks exclude only other processes.
_locks = os.open(f"{tempfile.gettempdir()}/millrace-test-ports-{os.getuid()}", os.O_CREAT | os.O_WRONLY, 0o600)
_given = set()


def free_port(count: int = 1) -> int:
    """A port that is not in use, or the first of `count` consecutive ones. It is reserved until this process ends."""
    for _ in range(_END - _FIRST):
        port = random.randrange(_FIRST, _END - count + 1)
        ports = range(port, port + count)
        if _given.isdisjoint(ports) and _reserve(ports) and all(map(_is_free, ports)):
            _given.update(ports)
            return port
    raise AssertionError(f"no free port from {_FIRST} to {_END}")


def _reserve(ports: range) -> bool:
    try:
        fcntl.lockf(_locks, fcntl.LOCK_EX | fcntl.LOCK_NB, len(ports), ports.start)
    except (BlockingIOError, PermissionError):
        return False
    return True


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True

"""Free ports below the ephemeral range. A client that reconnects to an ephemeral port of a stopped broker can be
assigned that port itself, which blocks the broker's restart."""

import os
import random
import socket

_FIRST, _SLICE, _SLICES = 20000, 1000, 12
_given = set()


def free_port(count: int = 1) -> int:
    """A port that is not in use, or the first of `count` consecutive ones. It is never returned twice, and each pytest worker
    has its own range."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) % _SLICES
    first = _FIRST + worker * _SLICE
    for _ in range(_SLICE):
        port = random.randrange(first, first + _SLICE - count + 1)
        ports = range(port, port + count)
        if all(map(_is_free, ports)):
            _given.update(ports)
            return port
    raise AssertionError(f"no free port from {first} to {first + _SLICE}")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return port not in _given

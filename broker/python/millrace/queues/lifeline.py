"""Lets Linux kill a child's process group when the worker dies, so that a job's programs do not run beside its next attempt."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress


@contextmanager
def lifeline(group: int) -> Iterator[None]:
    """Holds both ends of a pipe. Whichever the kernel closes first, the other one reports that to the group, with SIGKILL."""
    if sys.platform != "linux":
        yield
        return
    import fcntl

    ends = os.pipe()
    try:
        # The group may have ended, or a sandbox may lack these calls. The child also watches its parent itself.
        with suppress(OSError):
            for end in ends:
                fcntl.fcntl(end, fcntl.F_SETOWN, -group)
                fcntl.fcntl(end, fcntl.F_SETSIG, signal.SIGKILL)
                fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)
        yield
    finally:
        for end in ends:
            fcntl.fcntl(end, fcntl.F_SETFL, 0)
        for end in ends:
            os.close(end)

"""A PostgreSQL server on a free port of the loopback interface."""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .paths import CACHE
from .ports import free_port
from .process import Process
from .waiting import until

PROGRAMS = CACHE / "postgresql" / "bin"
# The server refuses to run as root, and another user may be unable to read the cache.
AS_USER = ["unshare", "--map-user=1", "--map-group=1"] if os.geteuid() == 0 else []


class PostgreSql:
    def __init__(self) -> None:
        self.port = free_port()
        self.env = {"PGHOST": "127.0.0.1", "PGPORT": str(self.port), "PGUSER": "postgres"}

    def query(self, sql: str) -> list[str]:
        return subprocess.check_output([PROGRAMS / "psql", "-XAtc", sql], env=self.env, text=True, timeout=60).splitlines()


@contextmanager
def postgresql(directory: Path) -> Iterator[PostgreSql]:
    database, data = PostgreSql(), directory / "postgresql"
    options = ["--no-sync", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C.UTF-8"]
    subprocess.run([*AS_USER, PROGRAMS / "initdb", *options, data], check=True, timeout=300)

    argv = [*AS_USER, PROGRAMS / "postgres", "-D", data, "-h", "127.0.0.1", "-p", database.port, "-k", "", "-F"]
    server = Process(argv, directory / "postgresql.log")
    try:
        until(lambda: f"PostgreSQL starts:\n{server.log_tail()}", lambda: "ready to accept connections" in server.log_tail(), 120)
        yield database
    finally:
        if server.exit_code() is None:
            os.kill(server.pid, signal.SIGQUIT)
        server.wait()

"""Child processes."""

import os
import signal
import subprocess
from pathlib import Path

from .paths import python_of
from .waiting import until


class Process:
    """A child process. Its output is appended to `log`. With `own_session`, `kill` also ends its children."""

    def __init__(self, argv, log: Path, env=None, cwd=None, stdin=subprocess.DEVNULL, stdout=None, own_session=True):
        log.parent.mkdir(parents=True, exist_ok=True)
        self.argv = [str(part) for part in argv]
        self.log, self.own_session = log, own_session
        with open(log, "ab") as sink:
            self._child = subprocess.Popen(
                self.argv,
                stdin=stdin,
                stdout=stdout or sink,
                stderr=sink,
                env={**os.environ, **(env or {})},
                cwd=cwd,
                start_new_session=own_session,
            )

    @property
    def pid(self) -> int:
        return self._child.pid

    @property
    def stdin(self):
        return self._child.stdin

    @property
    def stdout(self):
        return self._child.stdout

    def exit_code(self):
        """The exit code, None while the process runs, or a negative signal number."""
        return self._child.poll()

    def log_tail(self, lines=40) -> str:
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])

    def wait(self, deadline_s=30.0) -> int:
        """Waits for the process to exit; returns its exit code."""
        until(lambda: f"{self.argv[0]} exits\n{self.log_tail()}", lambda: self.exit_code() is not None, deadline_s)
        return self.exit_code()

    def terminate(self, deadline_s=30.0) -> int:
        """Sends SIGTERM and waits for the process to exit; returns its exit code."""
        if self.exit_code() is None:
            self._child.send_signal(signal.SIGTERM)
        return self.wait(deadline_s)

    def kill(self) -> None:
        """Sends SIGKILL and waits for the process to exit."""
        if self.own_session:
            if self.exit_code() is None:
                os.killpg(self.pid, signal.SIGKILL)
            self._child.wait(timeout=30)
        else:
            self._child.kill()
            # With a timeout, Python polls, and the benchmarks would measure the delay.
            self._child.wait()


def run_python(environment, *arguments, bootstrap, timeout_s=120):
    """Runs the interpreter of a virtual environment with a broker's address; returns the standard output."""
    argv = [python_of(environment), *map(str, arguments)]
    variables = {"KAFKA_BOOTSTRAP_SERVERS": bootstrap}
    done = subprocess.run(argv, env=variables, capture_output=True, text=True, timeout=timeout_s, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout

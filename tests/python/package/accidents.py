"""A worker for test_accidents.py. The first word of a job says what it does, and the file `events` what has happened."""

import ctypes
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from millrace import queues


def note(text):
    with open("events", "a") as file:
        file.write(f"{text}\n")


def handle(job):
    name = job.value.decode()
    note(f"started {name}")
    match name.split()[0]:
        case "healthy":
            time.sleep(1)
        case "careful":
            note(f"lost at first: {queues.is_lock_lost()}")
            while not queues.is_lock_lost():
                time.sleep(0.05)
        case "crash":
            time.sleep(0.5)
            os.kill(os.getpid(), signal.SIGKILL)
        case "block":
            Path("pid").write_text(str(os.getpid()))
            # PyDLL keeps the global interpreter lock during the call.
            ctypes.PyDLL(None).sleep(int(name.split()[1]))
        case "stuck" | "program":
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
            subprocess.run(["sh", "-c", "echo $$ > pid; exec sleep 120"], check=True)
    note(f"ended {name} in attempt {job.attempt}")


def limits(job):
    return queues.Limits(attempts=1 if b"once" in job.value else None, timeout=1 if b"stuck" in job.value else None)


if __name__ == "__main__":
    url, kind, attempts, *names = sys.argv[1:]
    chosen = [queues.Queue(queues.Client(url), name, attempts=int(attempts), retry_delay=0) for name in names]
    if kind == "threads":
        queues.Worker(chosen, handle, threads=4).run()
    else:
        sizes = {"processes": {"processes": 2}, "threads-in-child": {"threads": 4}}
        queues.ProcessWorker(chosen, "accidents:handle", limits=limits, **sizes[kind]).run()
elif Path("slow start").exists():
    Path("pid").write_text(str(os.getpid()))
    time.sleep(120)

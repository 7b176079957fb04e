"""The Python package of this repository, and what its queues leave in a cluster."""

import base64
import importlib
import json
import os
import subprocess
import sys
import urllib.request
from pathlib import Path

from .paths import MILLRACE, PACKAGE, REPOSITORY, TESTS, require

sys.path.insert(0, str(PACKAGE))
# The package looks for the program there.
os.environ["PATH"] = f"{MILLRACE.parent}:{os.environ['PATH']}"
millrace = importlib.import_module("millrace")
queues = importlib.import_module("millrace.queues")

SHORT_LOCKS = {"group.share.min.record.lock.duration.ms": 1000, "group.share.record.lock.duration.ms": 3000}


def install_django_tools() -> None:
    """Only long tests need these, so the usual setup leaves them out."""
    require("django-6")
    subprocess.run([TESTS / "setup", "--django"], check=True, timeout=1800)


def released_package(directory: Path) -> Path:
    """Unpacks the Python package of the last release, and returns its entry for PYTHONPATH."""
    # Programs without pytest use this module too.
    import pytest

    commit = subprocess.check_output([TESTS / "bin/released-programs", "--commit"], text=True).strip()
    archive = subprocess.run(["git", "archive", commit, "broker/python/millrace"], cwd=REPOSITORY, capture_output=True, check=False)
    if archive.returncode != 0:
        pytest.skip("this clone lacks the last release")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    return directory / "broker/python"


def _describe(brokers, kind, name):
    argv = [MILLRACE, kind, "describe", name, "--output", "json", "--bootstrap-server", brokers.bootstrap_servers]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=60)
    return json.loads(done.stdout) if done.returncode == 0 else None


def unfinished(brokers, queue):
    """The number of jobs that are neither accepted nor dead letters, or None before the first worker."""
    group = _describe(brokers, "groups", queue)
    return group and group[0]["lag"]


def dead_letters(brokers, topic):
    """Each has its `value`, and its headers without `__dlq.errors.`."""
    letters = []
    for partition in range(len(_describe(brokers, "topics", topic)[0]["partitions"])):
        url, offset = f"{brokers.api_url.split(',')[0]}/topics/{topic}/partitions/{partition}/records", 0
        while records := _get(f"{url}?offset={offset}&format=binary"):
            for record in records:
                headers = {it["key"].removeprefix("__dlq.errors."): base64.b64decode(it["value"]).decode() for it in record["headers"]}
                letters.append({"value": base64.b64decode(record["value"]), **headers})
            offset = records[-1]["offset"] + 1
    return letters


def _get(url):
    with urllib.request.urlopen(url, timeout=60) as response:
        return json.load(response)

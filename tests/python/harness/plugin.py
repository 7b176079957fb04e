"""Lets any `pytest` test the current source: it continues in the environment of the tests, and builds the programs."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from harness import paths


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_load_initial_conftests(early_config):
    """Runs before pytest captures the output, and before any test imports the path of the broker."""
    if Path(sys.prefix).resolve() != (paths.CACHE / "venvs" / "harness").resolve():
        subprocess.run([paths.TESTS / "setup", "--quick"], stdout=subprocess.DEVNULL, check=True)
        if not (paths.CACHE / "stamps" / "harness").exists():
            raise pytest.UsageError("tests/setup could not install the Python packages of the tests")
        python = paths.python_of("harness")
        os.execv(python, [python, "-m", "pytest", *early_config.invocation_params.args])

    os.environ["MILLRACE_TESTS_CACHE"] = str(paths.CACHE)
    os.environ["PATH"] += f":/usr/sbin:/sbin:/usr/local/go/bin:{paths.CACHE / 'bin'}"

    options = early_config.known_args_namespace
    if not (options.collectonly or options.help):
        built = subprocess.run([paths.TESTS / "bin" / "programs"], stdout=subprocess.PIPE, text=True, check=False)
        if built.returncode != 0:
            raise pytest.UsageError("the programs do not compile")
        paths.MILLRACE = paths.REPOSITORY / built.stdout.strip()
        os.environ["MILLRACE_BIN"] = str(paths.MILLRACE)

    return (yield)


def pytest_addoption(parser):
    parser.addini("long_timeout", "the timeout of a test with the mark `long`, in seconds")


def pytest_collection_modifyitems(config, items):
    if config.getoption("timeout") is None:
        for item in items:
            if item.get_closest_marker("long"):
                item.add_marker(pytest.mark.timeout(int(config.getini("long_timeout"))))

"""Paths of the repository, the broker under test and the tools that `tests/setup` installs."""

import os
from pathlib import Path

TESTS = Path(__file__).resolve().parents[2]
REPOSITORY = TESTS.parent
CACHE = Path(os.environ.get("MILLRACE_TESTS_CACHE") or REPOSITORY / "target" / "tests-cache")
OUTPUT = REPOSITORY / "target" / "tests-output"
PACKAGE = REPOSITORY / "broker" / "python"
MILLRACE = REPOSITORY / (os.environ.get("MILLRACE_BIN") or "target/release/millrace")
# tests/setup leaves no stamp for these parts if the system has them.
SYSTEM_PARTS = {"debian-packages", "kcat", "mariadb", "promtool"}
# No test may reach a cluster that the developer has saved.
os.environ["MILLRACE_PROFILE"] = ""


def kafka_libs() -> Path:
    """The directory with Kafka's jars."""
    return Path(os.environ.get("MILLRACE_KAFKA_LIBS") or CACHE / "kafka-libs")


def python_of(environment: str) -> str:
    """The interpreter of a virtual environment."""
    return str(CACHE / "venvs" / environment / "bin" / "python")


def require(*parts: str) -> None:
    """Skips the test if `tests/setup` has not installed one of `parts`. With CI set, the test fails instead."""
    # The benchmarks use this module in environments without pytest.
    import pytest

    for part in parts:
        if (CACHE / "stamps" / part).exists():
            continue
        reason_file = CACHE / "left-out" / part
        if not reason_file.exists() and part in SYSTEM_PARTS:
            continue
        cause = reason_file.read_text().strip() if reason_file.exists() else "run make setup"
        reason = f"tests/setup has not installed {part}: {cause}"
        if os.environ.get("CI"):
            pytest.fail(reason, pytrace=False)
        pytest.skip(reason)

"""Fixtures for the engine that tests/kind/run has started: a user's shell, and the images that replace a registry."""

import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from harness.paths import CACHE, OUTPUT, REPOSITORY
from harness.process import Process

# Includes a build on two cores.
DEADLINE_S = 2400


class User:
    """Runs commands in the repository, with a kubeconfig and with Helm's directories in `home`."""

    def __init__(self, home: Path) -> None:
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith(("DEMO_", "HELM_", "KIND_", "KUBE", "MAKE"))},
            **{f"HELM_{name}_HOME": str(home / "helm") for name in ["CACHE", "CONFIG", "DATA"]},
            "KUBECONFIG": str(home / "kubeconfig"), "KUBECACHEDIR": str(home / "cache"), "DEMO_STATE": str(home / "demo"),
            # It is the default since Docker 23.
            "DOCKER_BUILDKIT": "1",
        }  # fmt: skip

    def try_run(self, line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        argv = ["bash", "-euo", "pipefail", "-c", line]
        return subprocess.run(argv, input=stdin, cwd=REPOSITORY, env=self.environment, capture_output=True, text=True, timeout=DEADLINE_S, check=False)

    def run(self, line: str, stdin: str = "") -> str:
        done = self.try_run(line, stdin)
        assert done.returncode == 0, f"$ {line}\n{done.stdout}{done.stderr}"
        return done.stdout

    def start(self, name: str, *argv: str | Path, **options: Any) -> Process:
        return Process(argv, OUTPUT / "kind" / f"{name}.log", **options)


@pytest.fixture(scope="session")
def user(tmp_path_factory: pytest.TempPathFactory) -> User:
    assert os.environ.get("MILLRACE_PRIVATE_DOCKER"), "these tests delete kind clusters; start them with tests/kind/run"
    return User(tmp_path_factory.mktemp("home"))


@pytest.fixture(scope="session")
def base_image(user: User) -> None:
    """A stand-in for the Containerfile's base image: Debian, this machine's Rust, and what the build would download."""
    name = user.run("awk '$1 == \"FROM\" { print $2; exit }' Containerfile").strip()
    parts = shlex.quote(str(CACHE / "kind"))
    user.run(f"""
        container=$(docker create "$(docker import {parts}/rust-root.tar)" true)
        tar -c -C "$(rustc --print sysroot)" bin lib | docker cp - "$container:/usr/local"
        docker cp {parts}/crates "$container:/usr/local/cargo"
        docker commit --change 'ENV CARGO_HOME=/usr/local/cargo CARGO_NET_OFFLINE=true' "$container" {name}
        docker rm "$container"
    """)


@pytest.fixture(scope="session")
def node_image(user: User) -> str:
    return user.run(f"docker load --quiet --input {shlex.quote(str(CACHE / 'kind' / 'node.tar'))}").split()[-1]


@pytest.fixture
def kind(user: User, node_image: str, request: pytest.FixtureRequest) -> Iterator[None]:
    """Lets a test create clusters. Saves their logs if it fails, and deletes them."""
    failures = request.session.testsfailed
    yield
    if request.session.testsfailed > failures:
        logs = shlex.quote(str(OUTPUT / "kind" / request.node.name))
        for name in user.run("kind get clusters").split():
            user.try_run(f"""
                rm -rf {logs}; mkdir -p {logs}; kind export kubeconfig --name {name}
                kubectl describe --all-namespaces nodes,pods,millrace >{logs}/resources.txt || true
                kind export logs --name {name} {logs}
            """)
    user.run("kind delete clusters --all")

"""`make demo` and `make demo-down`, on a local node of their own and in a named context. tests/kind runs them on kind, and
.github/workflows/demo.yml with Grafana."""

import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from harness.paths import CACHE, MILLRACE, REPOSITORY
from support.demo import PORTS, Printed, check_demo, listening
from support.shell import Namespace

ARCHIVE = REPOSITORY / "target" / "image" / "millrace.tar"
# Not a temporary directory, whose path is too long for the sockets of a node.
STATE = REPOSITORY / "target" / "kube" / "demo"


def free_ports():
    """The first of ten free ports, below those that the kernel assigns."""
    for first in range(21000, 30000, PORTS):
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            for port in range(first, first + PORTS):
                stack.enter_context(socket.create_server(("127.0.0.1", port)))
            return first
    raise AssertionError("no free ports")


class User:
    """A user whose Docker and Podman do not run, and whose current context is a cluster that the demo must not contact."""

    def __init__(self, directory, production, staging):
        self.programs, self.port = directory / "bin", free_ports()
        self.programs.mkdir()
        for engine in ["docker", "podman"]:
            self.install(engine, "echo the engine is stopped >&2; exit 1")
        servers = {name: f"http://127.0.0.1:{port}" for name, port in [("production", production), ("staging", staging)]}
        self.kubeconfig = directory / "kubeconfig"
        self.kubeconfig.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "production",
            "clusters": [{"name": name, "cluster": {"server": server}} for name, server in servers.items()],
            "contexts": [{"name": name, "context": {"cluster": name}} for name in servers],
        }))  # fmt: skip
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith(("DEMO_", "MAKE"))},
            "PATH": f"{self.programs}:{os.environ['PATH']}", "KUBECONFIG": str(self.kubeconfig),
            "HELM_KUBEAPISERVER": servers["production"], "HELM_KUBECONTEXT": "production",
            "DEMO_STATE": str(STATE), "DEMO_PORT": str(self.port), "KUBECACHEDIR": str(directory / "cache"),
        }  # fmt: skip

    def install(self, program, script):
        (self.programs / program).write_text(f"#!/bin/sh\n{script}\n")
        (self.programs / program).chmod(0o755)

    def hide_programs(self):
        """Leaves only make, Python and the programs from `install`."""
        for name, path in {"python3": sys.executable, **{name: shutil.which(name) for name in ["make", "env"]}}.items():
            (self.programs / name).symlink_to(path)
        self.environment |= {"PATH": str(self.programs), "MILLRACE_TESTS_CACHE": str(self.programs)}

    def try_run(self, line):
        options = {"cwd": REPOSITORY, "env": self.environment, "capture_output": True, "text": True, "timeout": 900}
        return subprocess.run(line, shell=True, check=False, **options)

    def run(self, line):
        done = self.try_run(line)
        assert done.returncode == 0, f"$ {line}\n{done.stdout}{done.stderr}"
        return done.stdout

    def refused(self, line):
        """The error of a command that must fail before it creates anything."""
        done = self.try_run(line)
        assert done.returncode != 0 and "Traceback" not in done.stderr, f"$ {line}\n{done.stdout}{done.stderr}"
        assert list(STATE.glob("*")) == []
        return done.stderr


@pytest.fixture
def user(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as production, socket.socket() as staging:
        # This port refuses connections.
        staging.bind(("127.0.0.1", 0))
        user = User(tmp_path, production.getsockname()[1], staging.getsockname()[1])
        kubeconfig = user.kubeconfig.read_text()
        # An earlier run may have been killed.
        user.run("make demo-down")
        yield user
        user.run("make demo-down")
        assert user.kubeconfig.read_text() == kubeconfig
        production.setblocking(False)
        with pytest.raises(BlockingIOError):
            production.accept()


@pytest.mark.long
@pytest.mark.alone
def test_the_demo_shows_throughput_and_lag(local_node, user):
    # The other tests of the demo use Helm 3.
    (user.programs / "helm").symlink_to(CACHE / "helm-4/bin/helm")
    remove = check_demo(user, f"make demo DEMO_ARCHIVE={ARCHIVE}", user.port)
    node = Path("/proc") / (STATE / "node" / "run" / "init").read_text()
    user.run(remove)
    assert not node.exists() and listening(user.port) == set() and list(STATE.glob("*")) == []


@pytest.mark.long
def test_the_demo_runs_in_a_named_context_and_leaves_the_rest_alone(shell, local_node, tmp_path):
    archive = REPOSITORY / "target" / "image" / "prometheus.tar"
    prometheus = shell.run(f"tests/kube/prometheus-image {archive}").strip()
    local_node.load(archive)
    named = f"DEMO_CONTEXT=tests DEMO_STATE={tmp_path}"
    demo = f"make demo {named} DEMO_IMAGE=millrace:0.1.0 DEMO_PROMETHEUS_IMAGE={prometheus} DEMO_GRAFANA_IMAGE=none"
    shell.run("kubectl create namespace millrace-demo")
    try:
        for command in [demo, f"make demo-down {named}"]:
            assert "the demo has not created it" in shell.try_run(command).err
        # Kubernetes accepts Grafana's manifest, although it cannot pull the image.
        shell.run("kubectl -n millrace-demo apply --dry-run=server --validate=strict -f charts/demo/grafana.yaml")
    finally:
        shell.run("kubectl delete namespace millrace-demo --timeout=100s")

    cluster_wide = lambda: shell.run("kubectl get clusterroles,clusterrolebindings -o name")
    before, namespace = cluster_wide(), Namespace(shell, "millrace-demo")
    try:
        printed = Printed(shell.run(demo, deadline_s=900))
        assert cluster_wide() == before
        assert {service["spec"]["type"] for service in namespace.all("services")} == {"ClusterIP"}
        assert "millrace.json" in namespace.get("configmap millrace-dashboards")["data"]
        assert "INFO" in shell.run(f"{MILLRACE} consume logss --from-beginning -n 1 -b {printed.addresses['Bootstrap server']}")
        assert printed.commands[-1] == "make demo-down DEMO_CONTEXT=tests"
    finally:
        shell.run(f"make demo-down {named}", deadline_s=900)
    assert shell.run("kubectl get namespace millrace-demo --ignore-not-found") == ""


def test_bad_settings_are_refused_before_anything_starts(user):
    assert "there is no context typo" in user.refused("make demo DEMO_CONTEXT=typo")
    assert "set DEMO_IMAGE" in user.refused("make demo DEMO_CONTEXT=staging")
    assert "is not the archive of a tagged image" in user.refused("make demo DEMO_ARCHIVE=README.md")
    assert "REPOSITORY:TAG" in user.refused("make demo DEMO_IMAGE=registry:5000/millrace")
    assert "applies only to a kind cluster" in user.refused("make demo DEMO_CONTEXT=staging DEMO_NODE_IMAGE=node:1")
    assert "is not a number from 1024" in user.refused("make demo DEMO_PORT=80")
    with socket.create_server(("127.0.0.1", user.port + 2)):
        assert "set DEMO_PORT" in user.refused("make demo DEMO_CONTEXT=staging DEMO_IMAGE=millrace:0.1.0")
    assert "no demo to remove" in user.run("make demo-down")


def test_missing_prerequisites_are_named_before_the_build(user):
    user.hide_programs()
    assert "needs Debian or Ubuntu" in user.refused("make image")
    assert "docker: the engine is stopped" in user.refused("make demo")
    user.install("podman", '[ "$1" = ps ]')
    assert re.findall(r"^  (\w+): https://", user.refused("make demo"), re.MULTILINE) == ["kind", "kubectl", "helm"]
    for program in ["kubectl", "helm"]:
        user.install(program, "exit 1")
    user.install("kind", "echo kind v0.20.0 go1.20.4 linux/amd64")
    assert "kind v0.20 is too old" in user.refused("make demo")
    user.install("kind", 'case $1 in version) echo kind v0.31.0 ;; get) echo millrace-demo ;; *) exit 1 ;; esac')
    assert "this clone has not created it" in user.refused("make demo")

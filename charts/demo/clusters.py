"""The Kubernetes clusters that the demo can use: kind, the tests' local node, or a context that the user names."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import time
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The name of the kind cluster and of the namespace.
NAME = "millrace-demo"
NODE_SCRIPT = ROOT / "tests" / "kube" / "cluster"
INSTALL = {
    "kind": "https://kind.sigs.k8s.io/docs/user/quick-start/#installation",
    "kubectl": "https://kubernetes.io/docs/tasks/tools/",
    "helm": "https://helm.sh/docs/intro/install/",
    "cargo": "https://rustup.rs",
    "cc": "the package build-essential",
}
# The first version whose nodes run Kubernetes 1.33, which the chart needs.
KIND_MIN = (0, 28)
PROBE_TIMEOUT_S = 60
API_TIMEOUT_S = 180
BUILD_TIME = "the first build takes several minutes"


class Failure(Exception):
    """An error with a message for the user."""


def step(text: str) -> None:
    print(f"demo: {text}", flush=True)


def environment() -> dict[str, str]:
    """The environment without the variables that point helm or kubectl at another cluster than the one in their flags."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("HELM_KUBE", "KUBERNETES_"))}
    tools = Path(os.environ.get("MILLRACE_TESTS_CACHE", ROOT / "target" / "tests-cache")) / "bin"
    return {**kept, "PATH": f"{kept.get('PATH', os.defpath)}:{tools}"}


def which(program: str) -> str | None:
    return shutil.which(program, path=environment()["PATH"])


def require(*programs: str) -> None:
    missing = [f"  {program}: {INSTALL[program]}" for program in programs if not which(program)]
    if missing:
        raise Failure("\n".join(["install these programs first:", *missing]))


def run(*command: str | Path, stdin: str = "", show: bool = False) -> str:
    """Runs a command and returns its output. With `show`, the user sees the output instead."""
    argv = [str(word) for word in command]
    done = subprocess.run(argv, input=stdin, capture_output=not show, text=True, cwd=ROOT, env=environment(), check=False)
    if done.returncode:
        raise Failure(f"this command failed: {shlex.join(argv)}\n{done.stderr or ''}".strip())
    return done.stdout or ""


def read_archive(archive: Path) -> tuple[str, str]:
    """The name and the ID of the image in an archive."""
    try:
        with tarfile.open(archive) as tar, tar.extractfile("manifest.json") or open(os.devnull, "rb") as file:
            manifest = json.load(file)[0]
        return manifest["RepoTags"][0], Path(manifest["Config"]).stem[:12]
    except (OSError, tarfile.TarError, LookupError, TypeError, ValueError) as error:
        raise Failure(f"{archive} is not the archive of a tagged image: {error}") from None


@dataclass
class Images:
    """The names of the demo's images. An empty name selects the default."""

    millrace: str
    # An archive with Millrace's image.
    archive: Path | None
    prometheus: str
    # "none" leaves Grafana out.
    grafana: str
    # The image of kind's node.
    node: str
    # Identifies the content of Millrace's image, unless it comes from a registry.
    build: str = ""

    def __post_init__(self) -> None:
        if self.archive and self.millrace:
            raise Failure("set only one of DEMO_IMAGE and DEMO_ARCHIVE")
        if self.archive:
            self.use_archive(self.archive.resolve())

    def use_archive(self, archive: Path) -> None:
        self.archive = archive
        self.millrace, self.build = read_archive(archive)


class Cluster:
    """A cluster. Every command names its context, so the current context of the user has no effect."""

    why_no_grafana = "DEMO_GRAFANA_IMAGE is none"

    def __init__(self, context: str, kubeconfig: Path | None, state: Path) -> None:
        self.context = context
        self.kubeconfig = kubeconfig
        # The directory for this cluster's files.
        self.state = state

    def check(self, images: Images) -> None:
        """Fails if a prerequisite is missing. Changes nothing."""
        raise NotImplementedError

    def start(self, images: Images) -> None:
        """Starts the cluster unless it runs, gives it the images, and writes their names to `images`."""
        self.state.mkdir(parents=True, exist_ok=True)

    def remove(self) -> None:
        """Removes what `start` has created."""
        if self.state.exists():
            shutil.rmtree(self.state)

    def prefix(self) -> list[str]:
        """The words that run a command in a network with access to the cluster."""
        return []

    def flags(self, context_flag: str) -> list[str]:
        kubeconfig = [f"--kubeconfig={self.kubeconfig}"] if self.kubeconfig else []
        return [*kubeconfig, f"{context_flag}={self.context}", f"--namespace={NAME}"]

    def kubectl_command(self) -> list[str]:
        return [which("kubectl") or "kubectl", *self.flags("--context")]

    def kubectl(self, *arguments: str | Path, stdin: str = "") -> str:
        return run(*self.prefix(), *self.kubectl_command(), *arguments, stdin=stdin)

    def helm(self, *arguments: str | Path, stdin: str = "") -> str:
        return run(*self.prefix(), "helm", *self.flags("--kube-context"), *arguments, stdin=stdin)

    def write_kubectl(self) -> Path:
        """Writes a script that runs kubectl in the demo's cluster and namespace."""
        script = self.state.parent / "kubectl" if self.kubeconfig else self.state / "kubectl"
        script.write_text(f'#!/bin/sh\nexec {shlex.join([*self.prefix(), *self.kubectl_command()])} "$@"\n')
        script.chmod(0o755)
        return script


class NamedContext(Cluster):
    """A context of the user's kubeconfig."""

    def __init__(self, context: str, state: Path) -> None:
        super().__init__(context, None, state / ("context-" + re.sub(r"[^\w.-]", "_", context)))
        require("kubectl", "helm")
        # With --context here too, because Google's kubectl first asks the context's server for its version.
        if context not in self.kubectl("config", "get-contexts", "--output=name").splitlines():
            raise Failure(f"there is no context {context}; `kubectl config get-contexts` lists them")

    def check(self, images: Images) -> None:
        if images.archive or not images.millrace:
            raise Failure(f"set DEMO_IMAGE to an image of Millrace that the nodes of {self.context} have or can pull")


class OwnCluster(Cluster):
    """A cluster that the demo creates. Its directory records that it belongs to the demo."""

    def remove(self) -> None:
        super().remove()
        (self.state.parent / "kubectl").unlink(missing_ok=True)


class Kind(OwnCluster):
    """A kind cluster with one node, in Docker or Podman."""

    def __init__(self, engine: str, state: Path) -> None:
        super().__init__(f"kind-{NAME}", state / engine / "kubeconfig", state / engine)
        self.engine = engine

    def kind(self, *arguments: str | Path, show: bool = False) -> str:
        return run("env", f"KIND_EXPERIMENTAL_PROVIDER={self.engine}", "kind", *arguments, show=show)

    def exists(self) -> bool:
        return NAME in self.kind("get", "clusters").split()

    def save(self, image: str) -> Path:
        archive = self.state / "image.tar"
        # Podman does not overwrite an archive.
        archive.unlink(missing_ok=True)
        run(self.engine, "save", "--output", archive, image)
        return archive

    def load(self, archive: Path) -> None:
        self.kind("load", "image-archive", archive, f"--name={NAME}")

    def load_if_local(self, image: str) -> tuple[str, str]:
        """Copies an image to the node if the engine has it. Returns its name there, and its ID if it was copied."""
        # An archive does not keep the digest of a registry.
        if image in ("", "none") or "@" in image or problem(self.engine, "image", "inspect", image):
            return image, ""
        step(f"loading {image} from {self.engine}")
        try:
            archive = self.save(image)
            self.load(archive)
            return read_archive(archive)
        except Failure as failure:
            # kind cannot load an image of which Docker's containerd store has only one of several platforms.
            step(f"the node will pull {image} instead, because {failure}")
            return image, ""

    def wait_for_api(self) -> None:
        deadline = time.monotonic() + API_TIMEOUT_S
        while reason := problem(*self.kubectl_command(), "get", "--raw=/readyz"):
            if time.monotonic() > deadline:
                raise Failure(f"the kind cluster {NAME} does not respond: {reason}; run `make demo-down` and start again")
            time.sleep(2)

    def check(self, images: Images) -> None:
        require("kind", "kubectl", "helm")
        version = re.search(r"v(\d+)\.(\d+)", run("kind", "version"))
        if version and (int(version[1]), int(version[2])) < KIND_MIN:
            raise Failure(f"kind {version[0]} is too old; install v{KIND_MIN[0]}.{KIND_MIN[1]} or later: {INSTALL['kind']}")
        if self.exists() and not self.state.exists():
            raise Failure(
                f"a kind cluster {NAME} exists, but this clone has not created it; "
                f"if you do not need it, run: kind delete cluster --name {NAME}"
            )
        if images.node and self.exists():
            current = run(self.engine, "inspect", "--format={{.Config.Image}}", f"{NAME}-control-plane").strip()
            # Podman adds the registry to short names, and kind drops the tag of a name with a digest there.
            if not current.endswith(images.node.rpartition("@")[2]):
                raise Failure(f"the demo's node runs {current}; to change it to {images.node}, run `make demo-down` first")

    def start(self, images: Images) -> None:
        super().start(images)
        if not images.millrace:
            step(f"building the image with {self.engine}; {BUILD_TIME}")
            # Podman adds localhost/ to short names, and Docker does not.
            image = "localhost/millrace:demo"
            run(self.engine, "build", "--file=Containerfile", "--build-arg=PROFILE=quick", f"--tag={image}", ".", show=True)
            images.use_archive(self.save(image))
        named = [f"--name={NAME}", f"--kubeconfig={self.kubeconfig}"]
        if self.exists():
            # A reboot stops the node.
            run(self.engine, "start", f"{NAME}-control-plane")
            self.kind("export", "kubeconfig", *named)
            self.wait_for_api()
        else:
            step(f"creating the kind cluster {NAME}")
            node = [f"--image={images.node}"] if images.node else []
            self.kind("create", "cluster", *named, *node, "--wait=5m", show=True)
        if images.archive:
            self.load(images.archive)
        else:
            images.millrace, images.build = self.load_if_local(images.millrace)
        images.prometheus, _ = self.load_if_local(images.prometheus)
        images.grafana, _ = self.load_if_local(images.grafana)

    def remove(self) -> None:
        require("kind")
        self.kind("delete", "cluster", f"--name={NAME}", f"--kubeconfig={self.kubeconfig}", show=True)
        super().remove()


class LocalNode(OwnCluster):
    """A node of tests/kube/cluster. Its network has no route to an image registry."""

    why_no_grafana = "its image needs a registry, which the local node cannot reach; use Docker or Podman"

    def __init__(self, state: Path) -> None:
        directory = state / "node"
        super().__init__("tests", directory / "run" / "pki" / "admin.kubeconfig", directory)
        # These variables could select one of the tests' nodes.
        others = [word for name in ["NODE", "WORKER", "IPV6"] for word in ["-u", f"MILLRACE_KUBE_{name}"]]
        self.script = ["env", *others, f"MILLRACE_KUBE_DIR={directory}", sys.executable, str(NODE_SCRIPT)]

    def prefix(self) -> list[str]:
        return [*self.script, "exec"]

    def check(self, images: Images) -> None:
        if (images.millrace and not images.archive) or images.prometheus or images.grafana not in ("", "none"):
            raise Failure("the local node cannot pull images; use Docker, Podman or DEMO_CONTEXT, or leave the images unset")
        if not images.archive:
            require("cargo", "cc")
            run(ROOT / ".ci" / "image", "--check")

    def start(self, images: Images) -> None:
        step("neither Docker nor Podman works, so the demo uses a local Kubernetes node, without Grafana")
        run(ROOT / "tests" / "setup", "--node", show=True)
        super().start(images)
        if not images.archive:
            step(f"building the image; {BUILD_TIME}")
            run("make", "--no-print-directory", "image", "PROFILE=quick", show=True)
            images.use_archive(ROOT / "target" / "image" / "millrace.tar")
        prometheus = ROOT / "target" / "image" / "prometheus.tar"
        images.prometheus, images.grafana = run(ROOT / "tests" / "kube" / "prometheus-image", prometheus).strip(), "none"
        step("starting the node")
        run(*self.script, "up")
        for archive in filter(None, [images.archive, prometheus]):
            run(*self.script, "load", archive)

    def remove(self) -> None:
        run(*self.script, "down")
        super().remove()


def own_cluster(state: Path) -> Cluster | None:
    """The cluster that an earlier run has created."""
    clusters = [Kind("docker", state), Kind("podman", state), LocalNode(state)]
    return next((cluster for cluster in clusters if cluster.state.exists()), None)


def problem(*command: str | Path) -> str:
    """The last line of the command's error, or an empty string if it succeeds."""
    if not which(str(command[0])):
        return "not installed"
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=PROBE_TIMEOUT_S, env=environment(), check=False)
    except subprocess.TimeoutExpired:
        return f"no response within {PROBE_TIMEOUT_S} s"
    return (done.stderr.strip() or "failed").splitlines()[-1] if done.returncode else ""


def select(context: str | None, state: Path) -> Cluster:
    """The named context, else the cluster of an earlier run, else the first kind of cluster that this machine can run."""
    if context:
        return NamedContext(context, state)
    if cluster := own_cluster(state):
        return cluster
    problems = {}
    for engine in ["docker", "podman"]:
        problems[engine] = problem(engine, "ps")
        if not problems[engine]:
            return Kind(engine, state)
    problems["local node"] = problem(sys.executable, NODE_SCRIPT, "check") if which("apt-get") else "needs Debian or Ubuntu"
    if not problems["local node"]:
        return LocalNode(state)
    reasons = [f"  {name}: {reason.removeprefix('cluster: ')}" for name, reason in problems.items()]
    raise Failure("\n".join(["cannot create a cluster; start Docker or Podman, or name a cluster with DEMO_CONTEXT:", *reasons]))

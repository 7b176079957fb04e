"""Leader, metrics and failures of the operator."""

import contextlib
import os
import signal
from pathlib import Path

from harness.waiting import until

# The address of the API server's Service.
API_SERVICE = "10.96.0.1"


def leader(operator):
    """The pod that holds the Lease, or None. The holder's identity begins with the pod's name."""
    lease = operator.get("lease millrace-operator")
    holder = lease and lease["spec"].get("holderIdentity")
    return holder and holder.rpartition("_")[0]


def metrics(operator):
    """The metrics of the leading operator."""

    def read():
        pod = leader(operator)
        return pod and operator.metrics(pod, 8080)

    # A leader that has just stopped does not respond.
    return until("the leading operator returns its metrics", read)


def crash(operator, delete_lease=True):
    """Kills the leading operator without a clean shutdown; returns the name of its pod.

    Deleting the Lease saves the next operator the wait for its end. Both need the local node."""

    def running_leader():
        name = leader(operator)
        pod = operator.get(f"pod {name}") if name else None
        return name if pod and "deletionTimestamp" not in pod["metadata"] else None

    pod = until("an operator leads", running_leader, 60)
    objects = f"pod/{pod}"
    if operator.shell.cluster.is_local:
        os.kill(process_of("POD_NAME", pod), signal.SIGKILL)
        objects += " lease/millrace-operator" if delete_lease else ""
    operator.kubectl(f"delete {objects} --force --grace-period=0 --wait=false")
    until(f"{pod} is deleted", lambda: operator.get(f"pod {pod}") is None, 30)
    return pod


def process_of(variable, value):
    """The id of a process in a pod, by an environment variable."""
    for environment in Path("/proc").glob("[0-9]*/environ"):
        with contextlib.suppress(OSError):
            if f"{variable}={value}".encode() in environment.read_bytes().split(b"\0"):
                return int(environment.parent.name)
    raise AssertionError(f"no process has {variable}={value}")


@contextlib.contextmanager
def network_namespace_of(pod):
    """The command prefix that runs a command in the pod's network namespace."""
    # The open file keeps the namespace alive even if the process exits.
    with open(f"/proc/{process_of('POD_NAME', pod)}/ns/net") as network:
        yield f"nsenter --net=/proc/{os.getpid()}/fd/{network.fileno()}"


@contextlib.contextmanager
def disconnected(shell, pod):
    """Drops all packets from the pod to the API server without closing connections."""
    with network_namespace_of(pod) as inside:
        shell.run(f"{inside} ip route add blackhole {API_SERVICE}")
        try:
            yield
        finally:
            shell.run(f"{inside} ip route del blackhole {API_SERVICE}")


@contextlib.contextmanager
def api_server_unavailable(shell, pod):
    """Resets the pod's connections to the API server and rejects new ones."""
    rule = f"OUTPUT -d {API_SERVICE} -p tcp -j REJECT --reject-with tcp-reset"
    to_api = f"dst {API_SERVICE}"
    with network_namespace_of(pod) as inside:
        shell.run(f"{inside} iptables --wait -I {rule}")
        try:
            shell.run(f"{inside} ss --tcp --kill {to_api}")
            left = shell.run(f"{inside} ss --tcp --no-header state established {to_api}")
            assert not left.strip(), f"the kernel cannot reset connections (CONFIG_INET_DIAG_DESTROY): {left}"
            yield
        finally:
            shell.run(f"{inside} iptables --wait -D {rule}")


def wait_for_deleted_namespaces(shell):
    """Tests delete theirs in the background, and the operator writes to them until they are gone."""
    terminating = lambda: shell.run("kubectl get namespaces --field-selector status.phase=Terminating -o name").split()
    until(lambda: f"all namespaces are deleted: {terminating()}", lambda: not terminating(), 90, 0.5)

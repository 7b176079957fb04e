"""A SeaweedFS with the S3 API that outlives namespaces. It listens only on the loopback interface of the local node and on a
Unix socket. A sidecar offers that socket on the loopback interface of each broker's pod."""

import contextlib
import json
import uuid

from harness.paths import CACHE, require
from harness.waiting import until
from support.cluster import WORKER

KEYS = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "testtest"}
# SeaweedFS connects its parts through sockets in /tmp that are named after these ports, so each cluster needs its own.
PORTS = {part: port + sum(WORKER.encode()) % 100 for part, port in {"s3": 8300, "filer": 8400, "master": 8500, "volume": 8600}.items()}
ENDPOINT = f"http://127.0.0.1:{PORTS['s3']}"
LISTENS = f"import socket; socket.create_connection(('127.0.0.1', {PORTS['s3']}))"
POD_TEMPLATE = {
    "initContainers": [{
        "name": "store", "image": "millrace-clients:1", "restartPolicy": "Always",
        "command": ["python3", "relay.py", str(PORTS["s3"]), "/store/s3.sock"],
        "startupProbe": {"exec": {"command": ["python3", "-c", LISTENS]}, "periodSeconds": 1, "timeoutSeconds": 10, "failureThreshold": 60},
        "volumeMounts": [{"name": "store", "mountPath": "/store"}],
    }],
    "volumes": [{"name": "store", "persistentVolumeClaim": {"claimName": "store"}}],
    "terminationGracePeriodSeconds": 5,
}  # fmt: skip


@contextlib.contextmanager
def seaweedfs(shell, directory, bucket):
    """Starts a server with one bucket. Yields a function that adds the volume of `POD_TEMPLATE` to a namespace."""
    require("seaweedfs")
    sockets = directory / "sockets"
    sockets.mkdir()
    server = shell.start(
        "seaweedfs", CACHE / "bin" / "weed", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
        "-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=64", "-s3", "-s3.port.iceberg=0",
        "-filer.localSocket=filer.sock", "-s3.localSocket=sockets/s3.sock",
        *(f"-{part}.port={port}" for part, port in PORTS.items()), env=KEYS, cwd=directory,
    )  # fmt: skip

    def connect(namespace):
        name, size = f"store-{uuid.uuid4()}", {"storage": "1Mi"}
        shared = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
        for kind, object_name, spec in [
            ("PersistentVolume", name, {"capacity": size, "hostPath": {"path": str(sockets)}}),
            ("PersistentVolumeClaim", "store", {"resources": {"requests": size}, "volumeName": name}),
        ]:
            namespace.apply(json.dumps({"apiVersion": "v1", "kind": kind, "metadata": {"name": object_name}, "spec": shared | spec}))

    try:
        # A bucket is a directory of the filer. The master has a place for objects once the volume server has registered.
        for method, part, path in [("POST", "filer", f"buckets/{bucket}/"), ("GET", "master", "dir/assign"), ("GET", "s3", "status")]:
            line = f"curl --fail --silent --noproxy '*' --max-time 30 -X {method} http://127.0.0.1:{PORTS[part]}/{path}"
            until(server.log_tail, lambda line=line: shell.try_run(line).code == 0, 120, 0.5)
        until(server.log_tail, (sockets / "s3.sock").exists, 120, 0.5)
        # The sidecars run as another user.
        (sockets / "s3.sock").chmod(0o666)
        yield connect
    finally:
        server.kill()

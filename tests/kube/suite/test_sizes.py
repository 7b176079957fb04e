"""BrokerCluster: volumes grow as they fill, and each size settles or can be taken back."""

import json
import time
from pathlib import Path

import pytest

from support.audit import Audit
from support.kafka import KafkaNamespace
from support.shell import Namespace, Shell
from test_incidents import (
    CLUSTER,
    DEADLINE_S,
    DISK_MIB,
    manifest,
    on_node,
    storage_class,
)

pytestmark = pytest.mark.long

CLAIM = "pvc data-main-broker-0"
# The operator reads the free space twice in this time.
SETTLED_S = 45


@pytest.fixture
def kafka(operator: Namespace, shell: Shell, namespace: Namespace) -> KafkaNamespace:
    return KafkaNamespace(shell, namespace.name)


def test_a_pool_settles_with_a_fractional_size_and_after_a_refused_one(kafka: KafkaNamespace, local_node: object) -> None:
    def with_size(size: str) -> str:
        return manifest(storage={"size": "1.1Gi"}, pools=[{"name": "a", "firstId": 100, "replicas": 1, "storage": {"size": size}}])

    # No volume is that large.
    kafka.apply(with_size("100Ti"))
    kafka.wait_for("pvc data-main-pool-a-100", "exists", lambda claim: claim is not None)
    kafka.wait_for(CLUSTER, "lists the pool", lambda cluster: "pools" in cluster.get("status", {}))
    kafka.apply(with_size("1.1Gi"))
    kafka.wait_condition(CLUSTER, "StorageResized", "True", "Resized", DEADLINE_S)
    kafka.wait_ready("brokercluster/main", deadline_s=DEADLINE_S)
    kafka.apply(with_size("100Ti"))
    kafka.wait_condition(CLUSTER, "StorageResized", "False", "ResizeRejected")
    refused = kafka.shell.try_run(f"kubectl -n {kafka.name} apply -f -", stdin=with_size("1Gi"))
    assert refused.code != 0 and "volumes can grow, not shrink" in refused.err, str(refused)
    kafka.apply(with_size("1.1Gi"))
    kafka.wait_condition(CLUSTER, "StorageResized", "True", "Resized")


def test_a_volume_grows_up_to_its_limit(kafka: KafkaNamespace, audit: Audit, tmp_path: Path) -> None:
    def patch(what: str, fields: dict[str, object]) -> None:
        kafka.kubectl(f"patch {what} --type merge -p '{json.dumps(fields)}'")

    def produce(megabytes: int) -> None:
        kafka.kubectl("exec -i main-broker-0 -- millrace produce orders", stdin=("x" * 1023 + "\n") * 1024 * megabytes)

    def expand(mebibytes: int) -> None:
        """Takes the part of the storage driver."""
        size = {"storage": f"{mebibytes}Mi"}
        kafka.wait_for(CLAIM, f"requests {size}", lambda claim: claim["spec"]["resources"]["requests"] == size, DEADLINE_S)
        on_node("mount", "-o", f"remount,size={mebibytes}m", path)
        patch(f"pv {kafka.name}-0", {"spec": {"capacity": size}})
        patch(f"{CLAIM} --subresource=status", {"status": {"capacity": size}})

    with storage_class(kafka, tmp_path) as add_volume:
        path = add_volume()
        patch(f"storageclass {kafka.name}", {"allowVolumeExpansion": True})
        patch(f"pv {kafka.name}-0", {"spec": {"capacity": {"storage": f"{DISK_MIB}Mi"}}})
        kafka.apply(manifest(storage={"size": f"{DISK_MIB}Mi", "maxSize": "48Mi", "className": kafka.name}))
        kafka.wait_ready("brokercluster/main", deadline_s=DEADLINE_S)
        produce(17)
        expand(36)
        produce(10)
        expand(48)
        produce(10)
        assert "spec.storage.maxSize" in kafka.wait_condition(CLUSTER, "StorageResized", "False", "MaxSizeReached")["message"]
        patch(CLUSTER, {"spec": {"storage": {"maxSize": "1Gi"}}})
        expand(72)
        kafka.wait_condition(CLUSTER, "StorageResized", "True", "Resized")
        read = kafka.kubectl("exec main-broker-0 -- sh -c 'millrace consume orders --from-beginning --until-end | wc -l'")
        assert int(read) == 37 * 1024

        mark = audit.mark()
        time.sleep(SETTLED_S)
        writes = audit.writes(mark, "system:serviceaccount:millrace:")
        assert [write for write in writes if kafka.name in write and "leases" not in write] == []


def test_running_volumes_get_an_attributes_class(kafka: KafkaNamespace) -> None:
    storage = {"size": "1Gi", "retainOnDelete": False}
    kafka.apply(manifest(storage=storage))
    kafka.wait_ready(CLUSTER)
    broker = kafka.get("pod main-broker-0")["metadata"]["uid"]

    def report(**status: object) -> None:
        """Takes the part of the storage driver."""
        kafka.kubectl(f"patch {CLAIM} --subresource=status --type merge -p '{json.dumps({'status': status})}'")

    def request(name: str) -> None:
        kafka.apply(manifest(storage={**storage, "volumeAttributesClassName": name}))
        kafka.kubectl(f"wait {CLAIM} --for=jsonpath={{.spec.volumeAttributesClassName}}={name} --timeout=50s")

    request("fsat")
    report(modifyVolumeStatus={"status": "Pending", "targetVolumeAttributesClassName": "fsat"})
    assert "fsat" in kafka.wait_condition(CLUSTER, "StorageResized", "False", "AttributesRejected")["message"]
    request("fast")
    assert "not confirmed" in kafka.wait_condition(CLUSTER, "StorageResized", "False", "Growing")["message"]
    report(modifyVolumeStatus=None, currentVolumeAttributesClassName="fast")
    kafka.wait_condition(CLUSTER, "StorageResized", "True", "Resized")
    assert kafka.get("pod main-broker-0")["metadata"]["uid"] == broker

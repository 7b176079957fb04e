"""The ways to Kubernetes that need Docker and kind. The commands of the chart's README are taken from the page."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from conftest import User
from harness.paths import MILLRACE, REPOSITORY
from harness.waiting import until
from support.continuous import ContinuousClient, violations
from support.demo import check_demo, listening

ARCHIVE = REPOSITORY / "target" / "image" / "millrace.tar"
PAGE = (REPOSITORY / "charts" / "millrace" / "README.md").read_text()
CREATE_CLUSTER, BUILD_WITH_DOCKER, INSTALL, LISTED, _, UNINSTALL, DELETE_DEFINITIONS = re.findall(r"(?ms)^```\n(.*?)^```$", PAGE)
DEMO_PORT, NODE_PORT = 19090, 30092
DEADLINE_S = 300


@pytest.fixture
def packed_image(user: User) -> Iterator[str]:
    """The image of `make image`. The README's commands for Docker overwrite its archive, so this restores it."""
    content = ARCHIVE.read_bytes()
    name = user.run("docker load --quiet --input target/image/millrace.tar").split()[-1]
    user.run(f"docker tag {name} packed && docker rmi {name}")
    yield "packed"
    ARCHIVE.write_bytes(content)


@pytest.mark.usefixtures("base_image")
def test_the_containerfile_builds_a_broker_that_keeps_a_record(user: User, packed_image: str) -> None:
    user.run(BUILD_WITH_DOCKER)
    built = user.run("docker load --quiet --input target/image/millrace.tar").split()[-1]

    def describe(image: str) -> tuple[dict[str, Any], list[str]]:
        config = json.loads(user.run(f"docker image inspect {image}"))[0]["Config"]
        files = user.run(f"docker run --rm --user 0 --entrypoint find {image} / -xdev -exec stat -c '%n %A %u:%g' {{}} +")
        # ArgsEscaped only concerns Windows.
        return config | {"ArgsEscaped": None}, sorted(files.splitlines())

    assert describe(built) == describe(packed_image)

    for command, printed in [("echo kept | millrace produce orders", ""), ("millrace consume orders --from-beginning --until-end", "kept\n")]:
        user.run(f"docker run --detach --name broker --volume records:/var/lib/millrace {built}")
        until("the broker is healthy", lambda: user.run("docker inspect --format '{{.State.Health.Status}}' broker") == "healthy\n", 60, 0.5)
        assert user.run(f"docker exec broker sh -c '{command}'") == printed
        user.run("docker stop broker && docker rm broker")


@pytest.mark.usefixtures("base_image", "kind")
def test_the_demo_builds_its_image_and_runs_on_kind(user: User, node_image: str, tmp_path: Path) -> None:
    prometheus = user.run(f"tests/kube/prometheus-image {tmp_path}/prometheus.tar").strip()
    user.run(f"docker load --input {tmp_path}/prometheus.tar && docker tag {node_image} demo-node:1")
    demo = f"make demo DEMO_NODE_IMAGE=demo-node:1 DEMO_PROMETHEUS_IMAGE={prometheus} DEMO_GRAFANA_IMAGE=none"
    remove = check_demo(user, demo, DEMO_PORT)
    assert "the demo's node runs demo-node:1;" in user.try_run(f"make demo DEMO_NODE_IMAGE={node_image}").stderr

    # A reboot stops the node. Without a registry, the tag latest works only if the pods do not always pull it.
    user.run("docker kill millrace-demo-control-plane && docker tag localhost/millrace:demo mine:latest")
    user.run(f"{demo} DEMO_IMAGE=mine:latest")
    images = '"$DEMO_STATE/kubectl" get pods --output jsonpath="{.items[*].spec.containers[*].image}"'
    until("all pods have the local image", lambda: set(user.run(images).split()) == {"mine:latest", prometheus}, DEADLINE_S, 2)
    user.run('"$DEMO_STATE/kubectl" wait --for=condition=Ready brokercluster/main --timeout=5m')

    user.run(remove)
    assert user.run('kind get clusters; ls "$DEMO_STATE"') == "" and listening(DEMO_PORT) == set()


def without_times(tables: str) -> list[tuple[str, str]]:
    """The cells that `kubectl get millrace` prints, each with its heading. Ages and the seconds of lag are blank."""
    cells = []
    for table in tables.strip().split("\n\n"):
        headings, *rows = (line.split() for line in table.splitlines())
        for row in rows:
            assert len(row) == len(headings), f"a cell is empty:\n{table}"
            cells += zip(headings, row, strict=True)
    return [(heading, "" if heading in ("AGE", "SECONDS") else cell) for heading, cell in cells]


@pytest.mark.usefixtures("kind")
def test_the_readme_works_on_four_nodes_of_which_one_is_drained_and_one_stopped(user: User) -> None:
    user.run(CREATE_CLUSTER)
    assert len(user.run("kind get nodes").split()) == 4
    printed = user.run(INSTALL)
    assert "600" in printed.splitlines(), printed
    assert without_times(printed[printed.index("NAME   ") :]) == without_times(LISTED)
    user.run("kubectl wait --for=jsonpath='{.status.verdict}'=no-members consumergroup/billing --timeout=5m")

    disturb_nodes_under_load(user)

    user.run(UNINSTALL)
    until("the pods are deleted", lambda: user.run("kubectl get pods --output name") == "", DEADLINE_S, 1)
    assert user.run("kubectl get pvc --output name").split() == [f"persistentvolumeclaim/data-main-broker-{broker}" for broker in range(3)]
    user.run(DELETE_DEFINITIONS)
    assert "millrace" not in user.run("kubectl get crds --output name")


def disturb_nodes_under_load(user: User) -> None:
    """Drains the operator's node, and then kills the node of the active controller. Both nodes have a broker."""
    address = user.run("docker inspect --format '{{.NetworkSettings.Networks.kind.IPAddress}}' kind-control-plane").strip()
    bootstrap = ",".join(f"{address}:{NODE_PORT + broker}" for broker in range(3))
    listener = {"name": "outside", "type": "NodePort", "port": 9094, "advertisedHost": address, "nodePort": NODE_PORT, "insecure": True}
    user.run(f"kubectl patch brokercluster main --type merge --patch '{json.dumps({'spec': {'listeners': [listener]}})}'")

    def is_settled() -> bool:
        cluster = json.loads(user.run("kubectl get brokercluster main --output json"))
        current = {one["type"]: one["status"] for one in cluster["status"]["conditions"] if one.get("observedGeneration") == cluster["metadata"]["generation"]}
        return (current.get("Ready"), current.get("Progressing")) == ("True", "False") and in_sync() == {3}

    def in_sync() -> set[int]:
        """The sizes of all in-sync sets. The brokers know them sooner than the operator."""
        described = user.try_run(f"{MILLRACE} kafka-topics --bootstrap-server {bootstrap} --describe").stdout
        return {len(brokers.split(",")) for brokers in re.findall(r"Isr: (\S+)", described)}

    def settle() -> None:
        user.run("kubectl wait --for=condition=Ready nodes --all --timeout=5m")
        until(lambda: "the cluster is settled:\n" + user.run("kubectl get pods,millrace --output wide"), is_settled, DEADLINE_S, 2)

    def continue_without_a_broker() -> None:
        until("a broker has left all in-sync sets", lambda: in_sync() == {2}, DEADLINE_S, 2)
        client.wait_continues()

    settle()
    user.run(f"{MILLRACE} kafka-topics --bootstrap-server {bootstrap} --create --topic load --partitions 6")
    nodes = user.run("kubectl get pods main-broker-{0,1,2} --output jsonpath='{.items[*].spec.nodeName}'").split()
    assert len(set(nodes)) == 3, "the brokers are not on different nodes"
    client = ContinuousClient(user, "kind", "load", bootstrap)
    try:
        client.wait_continues()
        drained = user.run("kubectl get pods --namespace millrace --output jsonpath='{.items[0].spec.nodeName}'")
        user.run(f"kubectl drain {drained} --ignore-daemonsets --timeout=5m")
        continue_without_a_broker()
        user.run(f"kubectl uncordon {drained}")
        settle()

        quorum = user.run(f"{MILLRACE} kafka-metadata-quorum --bootstrap-server {bootstrap} describe --status")
        stopped = nodes[int(re.findall(r"LeaderId:\s+(\d+)", quorum)[0])]
        user.run(f"docker kill {stopped}")
        continue_without_a_broker()
        user.run(f"docker start {stopped}")
        settle()
        client.wait_continues()

        client.finish_producing()
        written = client.written()
        until("the group has read all records", lambda: {value for _, value in written} <= {value for _, value in client.read()}, 60, 0.5)
        assert violations(written, client.read()) == []
    finally:
        client.kill()

    # The group could have read a record that the brokers have lost since.
    lines = user.run(f"{MILLRACE} consume load --from-beginning --until-end --format '%p %o %v\\n' -b {bootstrap}").splitlines()
    stored = [((int(partition), int(offset)), value) for partition, offset, value in (line.split(" ", 2) for line in lines)]
    assert violations(written, stored) == [] and len(stored) == len(written)
    print(f"{len(written)} records acknowledged and stored; the longest wait for one was {max(waited for *_, waited in client.acknowledged):.1f} s")

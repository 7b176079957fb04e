"""Apache Kafka on the local node, with the objects and settings that Strimzi gives it. Strimzi's operator does not run.

A StatefulSet replaces each StrimziPodSet, so the pods lack the label strimzi.io/pod-name. They mount their Secrets instead of
reading them through the API. There are no KafkaNodePool resources."""

import base64
import json
import time
import uuid
from pathlib import Path

from harness.paths import CACHE, MILLRACE, OUTPUT, REPOSITORY, require
from harness.waiting import until
from support.cluster import WORKER, call
from support.shell import Namespace

# The newest version that Strimzi 1.2 runs.
KAFKA_VERSION = "4.3.1"
NAME = "my-cluster"
KAFKA = f"kafkas.kafka.strimzi.io/{NAME}"
BOOTSTRAP, BROKERS, ENTITY_OPERATOR = f"{NAME}-kafka-bootstrap", f"{NAME}-kafka-brokers", f"{NAME}-entity-operator"
DEFINITION = "tests/kube/suite/definitions/kafkas.kafka.strimzi.io.yaml"
SELECTOR = {"strimzi.io/cluster": NAME, "strimzi.io/kind": "Kafka", "strimzi.io/name": f"{NAME}-kafka"}
PLAIN = [{"name": "plain", "port": 9092, "type": "internal", "tls": False}]
SECURED = [
    {"name": "scram", "port": 9093, "type": "internal", "tls": True, "authentication": {"type": "scram-sha-512"}},
    {"name": "mtls", "port": 9094, "type": "internal", "tls": True, "authentication": {"type": "tls"}},
]
COMPONENTS = ["kafka", "entity-topic-operator", "entity-user-operator", "kafka-exporter", "cruise-control"]
SUPER_USERS = [*(f"CN={NAME}-{one},O=io.strimzi" for one in COMPONENTS), "CN=cluster-operator,O=io.strimzi", "admin"]
CA_EXTENSIONS = ["basicConstraints=critical,CA:true,pathlen:0", "keyUsage=critical,keyCertSign,cRLSign"]
CLIENT_EXTENSIONS = ["basicConstraints=critical,CA:false", "keyUsage=critical,digitalSignature,keyEncipherment"]
START = """
java="java -Xmx384m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dorg.slf4j.simpleLogger.showDateTime=true"
java="$java -Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS"
cd /opt/kafka/custom-config/$HOSTNAME
$java kafka.tools.StorageTool format -t="$(cat cluster.id)" -r="$(cat metadata.version)" -c=server.config -g
rm -f /var/lib/kafka/data/kafka-log*/__cluster_metadata-0/quorum-state
exec $java kafka.Kafka server.config
"""


def labels(component: str = "kafka") -> dict[str, str]:
    is_workload = component in ("kafka", "entity-operator")
    common = {"name": component, "instance": NAME, "part-of": f"strimzi-{NAME}", "managed-by": "strimzi-cluster-operator"}
    own = {"strimzi.io/name": f"{NAME}-{component}" if is_workload else "strimzi", "strimzi.io/component-type": component}
    return SELECTOR | own | {f"app.kubernetes.io/{key}": value for key, value in common.items()}


def kafka_libs() -> Path:
    libs = CACHE / f"kafka-{KAFKA_VERSION}-libs"
    if not (CACHE / "stamps" / libs.name).exists():
        call(REPOSITORY / "tests" / "setup", "--kafka", KAFKA_VERSION)
    return libs


def condition(kind: str) -> dict[str, str]:
    return {"type": kind, "status": "True", "lastTransitionTime": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())}


def properties(settings: dict) -> str:
    return "".join(f"{key}={value}\n" for key, value in settings.items())


class Strimzi:
    """The Kafka `my-cluster`. Each pool is a name, its roles and its number of nodes. `libs` selects the jars of another version."""

    def __init__(self, namespace: Namespace, pools: list[tuple[str, list[str], int]], secured: bool, libs: Path | None = None) -> None:
        require("kafka-libs")
        self.namespace, self.pools, self.secured = namespace, pools, secured
        self.listeners = SECURED if secured else PLAIN
        nodes = [(pool, roles) for pool, roles, count in pools for _ in range(count)]
        # The name of the pod and the roles, by node id.
        self.nodes = {node: (f"{NAME}-{pool}-{node}", roles) for node, (pool, roles) in enumerate(nodes)}
        self.brokers = [node for node, (_, roles) in self.nodes.items() if "broker" in roles]
        self.cluster_id = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        self._libs = libs or kafka_libs()
        self.version = next(self._libs.glob("kafka-clients-*.jar")).stem.removeprefix("kafka-clients-")
        self.metadata_version = self.version.rpartition(".")[0]
        replicas = min(len(self.brokers), 3)
        topics = ["default", "offsets.topic", "transaction.state.log", "share.coordinator.state.topic"]
        minimums = ["min.insync.replicas", "transaction.state.log.min.isr", "share.coordinator.state.topic.min.isr"]
        self.config = {f"{topic}.replication.factor": replicas for topic in topics} | dict.fromkeys(minimums, 2 if replicas == 3 else 1)
        self.config |= {"offsets.topic.num.partitions": 5, "log.retention.hours": 100}
        self._image = f"millrace-kafka:{self.version}"
        self._files = OUTPUT / "kube" / "strimzi" / WORKER / namespace.name
        self.ca_file = self._files / "cluster-ca.crt"

    def start(self) -> None:
        """Creates the cluster, and waits until all brokers are registered."""
        shell, archive = self.namespace.shell, REPOSITORY / "target" / "image" / f"kafka-{self.version}.tar"
        call(REPOSITORY / "tests" / "kube" / "kafka-image", self._libs, archive, self._image)
        shell.cluster.load(archive)
        shell.run(f"kubectl apply --server-side -f {DEFINITION}")
        until("the API server serves Kafka resources", lambda: shell.try_run("kubectl get kafkas.kafka.strimzi.io").code == 0, 30, 0.2)
        kafka = {"version": self.version, "metadataVersion": self.metadata_version, "listeners": self.listeners, "config": self.config}
        kafka |= {"authorization": {"type": "simple", "superUsers": ["admin"]}} if self.secured else {}
        spec = {"kafka": kafka, "entityOperator": {"topicOperator": {}, "userOperator": {}}}
        identity = {"apiVersion": "kafka.strimzi.io/v1", "kind": "Kafka"}
        manifest = json.dumps({**identity, "metadata": {"name": NAME}, "spec": spec})
        self._uid = self.namespace.kubectl("create -f - -o jsonpath={.metadata.uid}", stdin=manifest)
        self._owner = {**identity, "name": NAME, "uid": self._uid, "controller": False, "blockOwnerDeletion": True}
        pools = [one for pool, roles, _ in self.pools for one in self._pool(pool, roles)]
        objects = [*self._secrets(), *self._network(), *pools, self._entity_operator()]
        self.namespace.kubectl("create -f -", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
        for pool, _, count in self.pools:
            self._wait_ready(f"statefulset {NAME}-{pool}", count)
        self._wait_ready(f"deployment {ENTITY_OPERATOR}", 1)
        until(lambda: f"all brokers are registered: {shell.try_run(self._admin_line('cluster'))}", self._has_all_brokers, 60, 0.5)
        listeners = [{"name": one["name"], "bootstrapServers": self.bootstrap(one["name"])} for one in self.listeners]
        pool_names = [{"name": pool} for pool, *_ in self.pools]
        self._write_status("Ready", listeners=listeners, kafkaVersion=self.version, kafkaNodePools=pool_names)

    def pause(self) -> None:
        """Pauses the reconciliation. As in Strimzi, the status loses the condition Ready, the listeners and the version."""
        self.namespace.kubectl(f"annotate --overwrite {KAFKA} strimzi.io/pause-reconciliation=true")
        self._write_status("ReconciliationPaused")

    def stop_entity_operator(self) -> None:
        self.namespace.kubectl(f"scale deployment/{ENTITY_OPERATOR} --replicas=0")
        self.namespace.wait_for(f"pods --selector strimzi.io/name={ENTITY_OPERATOR}", "are deleted", lambda pods: not pods["items"])

    def delete(self) -> None:
        """Deletes the Kafka and its pools, and waits until the objects that they own are deleted. The claims stay."""
        of_pools = f"--selector strimzi.io/cluster={NAME},strimzi.io/pool-name"
        self.namespace.kubectl(f"delete {KAFKA}")
        self.namespace.kubectl(f"delete statefulsets,configmaps {of_pools}")

        def left() -> list[str]:
            objects = [one["metadata"] for kind in ["secrets", "services", "networkpolicies", "deployments"] for one in self.namespace.all(kind)]
            owned = [one["name"] for one in objects if any(owner["uid"] == self._uid for owner in one.get("ownerReferences", []))]
            return owned + [pod for pod, _ in self.nodes.values() if self.namespace.get(f"pod {pod}")]

        until(lambda: f"Strimzi's objects are deleted: {left()}", lambda: not left(), 120, 0.5)

    def bootstrap(self, listener: str) -> str:
        port = next(one["port"] for one in self.listeners if one["name"] == listener)
        return f"{BOOTSTRAP}.{self.namespace.name}.svc:{port}"

    def user_certificate(self, name: str) -> tuple[Path, Path]:
        """The files with a key and a certificate of the clients CA, for the principal User:CN=NAME."""
        return self._issue(f"user-{name}", f"/CN={name}", CLIENT_EXTENSIONS, "clients-ca")

    def admin(self, line: str, stdin: str = "") -> str:
        """Runs `millrace LINE` as Strimzi's cluster operator on the replication listener; returns its output."""
        return self.namespace.shell.run(self._admin_line(line), stdin)

    def _admin_line(self, line: str) -> str:
        return f"{MILLRACE} {line} --bootstrap-server {BOOTSTRAP}.{self.namespace.name}.svc:9091 --command-config {self._files}/admin.properties"

    def _has_all_brokers(self) -> bool:
        done = self.namespace.shell.try_run(self._admin_line("cluster -o json"))
        return done.code == 0 and sorted(broker["id"] for broker in json.loads(done.out)["brokers"]) == self.brokers

    def _wait_ready(self, what: str, count: int) -> None:
        self.namespace.wait_for(what, "is ready", lambda found: found["status"].get("readyReplicas") == count, 240)

    def _write_status(self, kind: str, **fields: object) -> None:
        status = {"conditions": [condition(kind)], "clusterId": self.cluster_id, "observedGeneration": 1, **fields}
        patch = json.dumps([{"op": "add", "path": "/status", "value": status}])
        self.namespace.kubectl(f"patch {KAFKA} --subresource=status --type=json --patch '{patch}'")

    def _host(self, pod: str) -> str:
        return f"{pod}.{BROKERS}.{self.namespace.name}.svc"

    def _owned(self, api: str, kind: str, name: str, component: str = "kafka", **fields: object) -> dict:
        metadata = {"name": name, "labels": labels(component), "ownerReferences": [self._owner]}
        return {"apiVersion": api, "kind": kind, "metadata": metadata, **fields}

    def _issue(self, name: str, subject: str, extensions: list[str], ca: str | None = None) -> tuple[Path, Path]:
        """Writes a key and its certificate. Without `ca`, the certificate is self-signed."""
        key, certificate = self._files / f"{name}.key", self._files / f"{name}.crt"
        signer = ["-CA", self._files / f"{ca}.crt", "-CAkey", self._files / f"{ca}.key"] if ca else []
        call(
            "openssl", "req", "-config", "/dev/null", "-x509", "-newkey", "rsa:2048" if ca else "rsa:4096", "-nodes", "-sha512", "-days", 365,
            "-subj", subject, "-keyout", key, "-out", certificate, *signer, *(f"-addext={one}" for one in extensions),
        )  # fmt: skip
        return key, certificate

    def _secrets(self) -> list[dict]:
        self._files.mkdir(parents=True, exist_ok=True)
        secrets, bundle = [], {}

        def add(name: str, component: str, data: dict[str, str], *generations: str) -> None:
            secrets.append(self._owned("v1", "Secret", name, component, stringData=data))
            secrets[-1]["metadata"]["annotations"] = {f"strimzi.io/{one}-generation": "0" for one in generations}

        for ca in ["cluster-ca", "clients-ca"]:
            key, bundle[f"{ca}.crt"] = map(Path.read_text, self._issue(ca, f"/O=io.strimzi/CN={ca} v0", CA_EXTENSIONS))
            add(f"{NAME}-{ca}", "certificate-authority", {"ca.key": key}, "ca-key")
            add(f"{NAME}-{ca}-cert", "certificate-authority", {"ca.crt": bundle[f"{ca}.crt"]}, "ca-cert")
        add(f"{NAME}-trustbundle", "trust-bundle", bundle)
        suffixes = ["", *(f".{self.namespace.name}{rest}" for rest in ["", ".svc", ".svc.cluster.local"])]
        services = [service + suffix for service in [BOOTSTRAP, BROKERS] for suffix in suffixes]
        for pod, _ in self.nodes.values():
            names = ",".join(f"DNS:{name}" for name in [*services, self._host(pod), f"{self._host(pod)}.cluster.local"])
            key, leaf = map(Path.read_text, self._issue(pod, f"/O=io.strimzi/CN={NAME}-kafka", [f"subjectAltName={names}"], "cluster-ca"))
            add(pod, "kafka", {f"{pod}.key": key, f"{pod}.crt": leaf + bundle["cluster-ca.crt"]}, "cluster-ca-cert")
        files = self._issue("cluster-operator", "/O=io.strimzi/CN=cluster-operator", CLIENT_EXTENSIONS, "cluster-ca")
        add(f"{NAME}-cluster-operator-certs", "strimzi", {file.name: file.read_text() for file in files}, "cluster-ca-cert")
        (self._files / "admin.pem").write_text("".join(map(Path.read_text, files)))
        stores = {"ssl.keystore.location": self._files / "admin.pem", "ssl.truststore.location": self.ca_file}
        (self._files / "admin.properties").write_text(properties({"security.protocol": "SSL", **stores}))
        return secrets

    def _ports(self, roles: list[str]) -> dict[str, int]:
        clients = {"tcp-clients" if one["name"] == "plain" else f"tcp-{one['name']}": one["port"] for one in self.listeners}
        ports = {"tcp-ctrlplane": 9090} if "controller" in roles else {}
        return ports | ({"tcp-replication": 9091, **clients} if "broker" in roles else {})

    def _network(self) -> list[dict]:
        def service(name: str, ports: dict[str, int], **spec: object) -> dict:
            listed = [{"name": port, "port": number, "targetPort": port} for port, number in ports.items()]
            return self._owned("v1", "Service", name, spec={"ports": listed, **spec})

        def rule(port: int, *peers: dict[str, str]) -> dict:
            return {"ports": [{"port": port, "protocol": "TCP"}], "from": [{"podSelector": {"matchLabels": peer}} for peer in peers]}

        bootstrap = service(BOOTSTRAP, self._ports(["broker"]), selector=SELECTOR | {"strimzi.io/broker-role": "true"})
        bootstrap["metadata"]["labels"]["strimzi.io/discovery"] = "true"
        ports = self._ports(["controller", "broker"]) | {"tcp-kafkaagent": 8443}
        brokers = service(BROKERS, ports, selector=SELECTOR, clusterIP="None", publishNotReadyAddresses=True)
        operator = {"strimzi.io/kind": "cluster-operator"}
        others = [{"strimzi.io/name": f"{NAME}-{one}"} for one in ["entity-operator", "kafka-exporter", "cruise-control"]]
        ingress = [rule(9090, SELECTOR, operator), rule(9091, SELECTOR, operator, *others), rule(8443, operator)]
        ingress += [rule(one["port"]) for one in self.listeners]
        policy = {"podSelector": {"matchLabels": SELECTOR}, "policyTypes": ["Ingress"], "ingress": ingress}
        return [bootstrap, brokers, self._owned("networking.k8s.io/v1", "NetworkPolicy", f"{NAME}-network-policy-kafka", spec=policy)]

    def _entity_operator(self) -> dict:
        container = {"name": "sleep", "image": "millrace-clients:1", "command": ["python3", "-c", "import signal; signal.pause()"]}
        template = {"metadata": {"labels": labels("entity-operator")}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 1}}
        spec = {"replicas": 1, "selector": {"matchLabels": SELECTOR | {"strimzi.io/name": ENTITY_OPERATOR}}, "template": template}
        return self._owned("apps/v1", "Deployment", ENTITY_OPERATOR, "entity-operator", spec=spec)

    def _server_config(self, node: int) -> str:
        pod, roles = self.nodes[node]
        # The protocol of each listener, and the CA of its clients' certificates.
        listeners = {"CONTROLPLANE-9090": ("SSL", "cluster-ca")}
        if "broker" in roles:
            listeners["REPLICATION-9091"] = ("SSL", "cluster-ca")
            kinds = {"plain": ("PLAINTEXT", None), "scram": ("SASL_SSL", None), "mtls": ("SSL", "clients-ca")}
            listeners |= {f"{one['name'].upper()}-{one['port']}": kinds[one["name"]] for one in self.listeners}
        bound = [name for name in listeners if name != "CONTROLPLANE-9090" or "controller" in roles]
        voters = [f"{voter}@{self._host(name)}:9090" for voter, (name, its_roles) in self.nodes.items() if "controller" in its_roles]
        settings = {
            "node.id": node, "process.roles": ",".join(sorted(roles)),
            "controller.listener.names": "CONTROLPLANE-9090", "controller.quorum.voters": ",".join(voters),
            **dict.fromkeys(["metadata.log.dir", "log.dirs"], f"/var/lib/kafka/data/kafka-log{node}"),
            "listeners": ",".join(f"{name}://0.0.0.0:{name[-4:]}" for name in bound),
            "advertised.listeners": ",".join(f"{name}://{self._host(pod)}:{name[-4:]}" for name in bound),
            "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, (protocol, _) in listeners.items()),
            "sasl.enabled.mechanisms": "", "ssl.endpoint.identification.algorithm": "HTTPS", "config.providers": "strimzidir",
            "config.providers.strimzidir.class": "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
        }  # fmt: skip
        settings |= {"inter.broker.listener.name": "REPLICATION-9091"} if "broker" in roles else {}
        secret = "${{strimzidir:/opt/kafka/secrets:{}}}".format
        for name, (protocol, ca) in listeners.items():
            own = {}
            if protocol != "PLAINTEXT":
                own |= {"ssl.keystore.type": "PEM", "ssl.keystore.key": secret(f"{pod}.key"), "ssl.keystore.certificate.chain": secret(f"{pod}.crt")}
            if ca:
                own |= {"ssl.truststore.type": "PEM", "ssl.truststore.certificates": secret(f"{ca}.crt"), "ssl.client.auth": "required"}
            if protocol == "SASL_SSL":
                own["sasl.enabled.mechanisms"] = "SCRAM-SHA-512"
                own["scram-sha-512.sasl.jaas.config"] = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
            settings |= {f"listener.name.{name.lower()}.{key}": value for key, value in own.items()}
        if self.secured:
            settings["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
            settings["super.users"] = ";".join(f"User:{user}" for user in SUPER_USERS)
        return properties(settings | self.config)

    def _pool(self, pool: str, roles: list[str]) -> list[dict]:
        """The ConfigMaps and the StatefulSet of a pool."""
        name, of_pool = f"{NAME}-{pool}", {"strimzi.io/pool-name": pool}
        pods = {node: pod for node, (pod, _) in self.nodes.items() if pod == f"{name}-{node}"}
        objects, configs = [], []
        for node, pod in pods.items():
            data = {"server.config": self._server_config(node), "cluster.id": self.cluster_id, "metadata.version": self.metadata_version}
            objects.append({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": pod, "labels": labels() | of_pool}, "data": data})
            configs.append({"configMap": {"name": pod, "items": [{"key": key, "path": f"{pod}/{key}"} for key in data]}})
        secrets = [{"secret": {"name": secret}} for secret in [f"{NAME}-trustbundle", *pods.values()]]
        mounts = {"data": "/var/lib/kafka/data", "config": "/opt/kafka/custom-config", "secrets": "/opt/kafka/secrets"}
        container = {
            "name": "kafka", "image": self._image, "command": ["bash", "-ec", START],
            "ports": [{"name": port, "containerPort": number} for port, number in self._ports(roles).items()],
            # A broker opens its ports once the controller has unfenced it.
            "readinessProbe": {"tcpSocket": {"port": 9091 if "broker" in roles else 9090}, "periodSeconds": 2, "timeoutSeconds": 5},
            "volumeMounts": [{"name": volume, "mountPath": path} for volume, path in mounts.items()],
        }  # fmt: skip
        volumes = [{"name": "config", "projected": {"sources": configs}}, {"name": "secrets", "projected": {"sources": secrets}}]
        of_pods = {f"strimzi.io/{role}-role": json.dumps(role in roles) for role in ["broker", "controller"]}
        of_pods |= {"strimzi.io/controller": "strimzipodset", "strimzi.io/controller-name": name}
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        spec = {
            "replicas": len(pods), "ordinals": {"start": min(pods)}, "serviceName": BROKERS, "selector": {"matchLabels": SELECTOR | of_pool},
            "podManagementPolicy": "Parallel", "updateStrategy": {"type": "OnDelete"},
            "template": {"metadata": {"labels": labels() | of_pool | of_pods}, "spec": {"containers": [container], "volumes": volumes}},
            "volumeClaimTemplates": [{"metadata": {"name": "data", "labels": labels() | of_pool}, "spec": claim}],
        }  # fmt: skip
        return [*objects, {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name, "labels": labels() | of_pool}, "spec": spec}]

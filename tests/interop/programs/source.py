"""Apache Kafka as the source of a mirror. `prepare_kafka` in ../clients.sh chooses its release."""

import os
import subprocess

from confluent_kafka import KafkaException
from plan import check
from stage import JAVA, Stage
from topics import SECONDS, Topics

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


class Kafka:
    """As many nodes as the target has. Each has an open listener, and one with TLS and a login."""

    def __init__(self, stage: Stage, acls: bool = False) -> None:
        self.acls = acls
        self.stage, self.controller = stage, stage.address()
        self.certificates = stage.folder / "certificates"
        run(stage.hutong, "cert", "create-ca", str(self.certificates))
        run(stage.hutong, "cert", "create-node", str(self.certificates), "--host", "127.0.0.1")
        addresses, guarded = zip(*(self.start(node + 1) for node in range(stage.nodes)), strict=True)
        self.tls: dict[str, object] = {
            "bootstrap.servers": ",".join(guarded),
            "security.protocol": "SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.certificates / "ca.crt",
        }
        login = {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": f'{PLAIN} username="mirror" password="secret";',
        }
        self.login = stage.properties("source", self.tls | login)
        self.topics = Topics(",".join(addresses), stage.nodes)
        stage.until("Kafka is ready", lambda: self.count_brokers() == stage.nodes)

    def start(self, node: int) -> tuple[str, str]:
        """Returns the addresses of its listeners. The first node is the controller."""
        stage, name = self.stage, f"kafka-{node}"
        address, guarded = stage.address(), stage.address()
        listeners = f"PLAINTEXT://{address},SASL_SSL://{guarded}"
        settings: dict[str, object] = {
            "process.roles": "broker,controller" if node == 1 else "broker",
            "node.id": node,
            "controller.quorum.voters": f"1@{self.controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"{listeners},CONTROLLER://{self.controller}" if node == 1 else listeners,
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.key": (self.certificates / "node.key").read_text().replace("\n", " "),
            "ssl.keystore.certificate.chain": (self.certificates / "node.crt").read_text().replace("\n", " "),
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": f'{PLAIN} user_mirror="secret";',
            "log.dirs": stage.folder / name,
            "log.retention.hours": 720,
            # Without this checkpoint, deleted records are back after a kill.
            "log.flush.start.offset.checkpoint.interval.ms": 200,
            "log.initial.task.delay.ms": 0,
            "log.cleaner.backoff.ms": 200,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            "group.initial.rebalance.delay.ms": 0,
            "transaction.max.timeout.ms": 3_600_000,
            "transaction.state.log.min.isr": 1,
            "share.coordinator.state.topic.min.isr": 1,
        }
        if self.acls:
            settings["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
            settings["super.users"] = "User:ANONYMOUS"
        for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
            settings |= {f"{topic}.replication.factor": stage.nodes, f"{topic}.num.partitions": 2}
        file = stage.properties(name, settings)
        java = [*JAVA, f"-Djava.io.tmpdir={stage.folder}", "-cp", f"{os.environ['KAFKA_LIBS']}/*"]
        java.append("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
        run(*java, "kafka.tools.StorageTool", "format", "-t", "q1Sh-9_ISia_zwGINzRvyQ", "-c", file)
        stage.start(name, *java, "kafka.Kafka", file)
        return address, guarded

    def count_brokers(self) -> int:
        try:
            return len(self.topics.admin.list_topics(timeout=1).brokers)
        except KafkaException:
            return 0

    def kill_and_start(self) -> None:
        """Kills the last node. If there are others, they take its partitions over."""
        stage, name = self.stage, f"kafka-{self.stage.nodes}"
        command = stage.kill(name)
        stage.until("the node is missed", lambda: self.count_brokers() == stage.nodes - 1)
        stage.start(name, *command)
        stage.until("the node is back", lambda: self.count_brokers() == stage.nodes)


def run(*command: str, status: int | None = 0) -> str:
    """Runs a command to its end, and returns all that it has printed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
    said = done.stdout + done.stderr
    check(status in (None, done.returncode), f"{command} ends with {done.returncode}: {said}")
    return said

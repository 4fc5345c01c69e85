"""Apache Kafka as the source of a mirror. `prepare_kafka` in ../clients.sh chooses its release."""

import os
import subprocess

from confluent_kafka import KafkaException
from plan import check
from stage import JAVA, Stage
from topics import SECONDS, Topics

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


class Kafka:
    """One node with ACLs. Its first listener is open, and its second one has a login."""

    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        address, guarded, controller = (stage.address() for _ in range(3))
        listeners = f"PLAINTEXT://{address},SASL_PLAINTEXT://{guarded}"
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"{listeners},CONTROLLER://{controller}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,"
            "SASL_PLAINTEXT:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{PLAIN} user_mirror="secret";',
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "log.dirs": stage.folder / "kafka",
            "log.retention.hours": 720,
            # Without this checkpoint, deleted records are back after a kill.
            "log.flush.start.offset.checkpoint.interval.ms": 200,
            "log.initial.task.delay.ms": 0,
            "log.cleaner.backoff.ms": 200,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            "group.initial.rebalance.delay.ms": 0,
            "transaction.state.log.min.isr": 1,
        }
        for topic in ("offsets.topic", "transaction.state.log"):
            settings |= {f"{topic}.replication.factor": 1, f"{topic}.num.partitions": 2}
        file = stage.properties("kafka", settings)
        java = [*JAVA, f"-Djava.io.tmpdir={stage.folder}", "-cp", f"{os.environ['KAFKA_LIBS']}/*"]
        java.append("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
        run(*java, "kafka.tools.StorageTool", "format", "-t", "q1Sh-9_ISia_zwGINzRvyQ", "-c", file)
        stage.start("kafka", *java, "kafka.Kafka", file)
        login = {
            "bootstrap.servers": guarded,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": f'{PLAIN} username="mirror" password="secret";',
        }
        self.login = stage.properties("source", login)
        self.topics = Topics(address, 1)
        stage.until("Kafka is ready", self.answers)

    def answers(self) -> bool:
        try:
            return bool(self.topics.admin.list_topics(timeout=1).brokers)
        except KafkaException:
            return False

    def kill_and_start(self) -> None:
        self.stage.start("kafka", *self.stage.kill("kafka"))
        self.stage.until("Kafka is back", self.answers)


def run(*command: str, status: int | None = 0) -> str:
    """Runs a command to its end, and returns all that it has printed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
    said = done.stdout + done.stderr
    check(status in (None, done.returncode), f"{command} ends with {done.returncode}: {said}")
    return said

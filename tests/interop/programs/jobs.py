"""A job queue with dead letters, as the `hutong` command sets it up and sees it."""

import json
import subprocess

from brokers import Brokers
from plan import check
from stage import Stage
from topics import SECONDS

GROUP_ID, TOPIC, LETTERS = "workers", "jobs", "dlq.jobs"
LIMIT = 8
SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": LIMIT,
    "share.heartbeat.interval.ms": 500,
    "share.session.timeout.ms": 5000,
    "errors.deadletterqueue.topic.name": LETTERS,
    "errors.deadletterqueue.copy.record.enable": "true",
    "hutong.backoff.ms": 5,
}


class Jobs:
    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.brokers = Brokers(stage)
        self.brokers.topics.create(TOPIC, 3, {"hutong.delay.max.ms": "60000"})
        self.brokers.topics.create(LETTERS, 1, {"errors.deadletterqueue.group.enable": "true"})
        settings = " ".join(f"--config {name}={value}" for name, value in SETTINGS.items())
        self.hutong(f"group alter {GROUP_ID} {settings}")

    def attempt(self, line: str, lines: str = "") -> subprocess.CompletedProcess[str]:
        command = [self.stage.hutong, *line.split(), "--bootstrap", self.brokers.bootstrap]
        return subprocess.run(command, input=lines, capture_output=True, text=True, timeout=SECONDS)

    def hutong(self, line: str, lines: str = "") -> str:
        done = self.attempt(line, lines)
        check(done.returncode == 0, f"hutong {line}: {done.stderr}")
        return done.stdout

    def describe(self) -> dict:
        """Empty while the group can't be described."""
        done = self.attempt(f"group describe {GROUP_ID} --json")
        return {} if done.returncode else json.loads(done.stdout)[0]

    def is_finished(self) -> bool:
        return [it["lag"] for it in self.describe().get("partitions", [])] == [0, 0, 0]

    def letters(self) -> list[str]:
        return self.hutong(f"consume {LETTERS} --from beginning --until-end").splitlines()

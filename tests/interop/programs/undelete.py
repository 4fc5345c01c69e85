"""An application keeps running while its topic is deleted, created again by its producer, and brought back."""

import json
import re
import subprocess
from collections import Counter

from brokers import Brokers
from plan import check
from stage import Stage, main
from topics import SECONDS

TOPIC, REPLACED, GROUP, APPLICATION = "orders", "orders.replaced", "billing", "application"
PARTITIONS = 3
# Between two steps, so many more records must be acknowledged.
RECORDS = 200


class Application:
    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.brokers = Brokers(stage)

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        command = [self.stage.hutong, *line.split(), "--bootstrap", self.brokers.bootstrap]
        return subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)

    def hutong(self, line: str) -> str:
        done = self.attempt(line)
        check(done.returncode == 0, f"{line}: {done.stdout}{done.stderr}")
        return done.stdout

    def numbers(self, word: str) -> set[int]:
        """The numbers behind a word in the application's output."""
        return set(map(int, re.findall(rf"^{word} (\d+)\s", self.stage.log(APPLICATION).read_text(), re.M)))

    def records(self, topic: str) -> list[int]:
        return list(map(int, self.hutong(f"consume {topic} --until-end --format %v\\n").split()))

    def topic_ids(self) -> dict[str, str]:
        return {it["name"]: it["id"] for it in json.loads(self.hutong("topic list --json"))}

    def produces(self) -> None:
        """Waits until the topic has got more records in each partition."""

        def ends() -> list[int]:
            done = self.attempt(f"topic describe {TOPIC} --json")
            found = [] if done.returncode else [it["latest"] for it in json.loads(done.stdout)[0]["partitions"]]
            return [] if None in found else found

        before = self.stage.until(f"{TOPIC} has leaders", ends)

        def has_grown() -> bool:
            now = ends()
            return bool(now) and all(new > old + RECORDS // PARTITIONS for old, new in zip(before, now, strict=True))

        self.stage.until(f"each partition of {TOPIC} gets records", has_grown)

    def goes_on(self, step: str) -> None:
        """Waits until more records are in the topic, and the group has read all that it has."""
        self.produces()
        stored = set(self.records(TOPIC))
        self.stage.until(f"{step}: the group has read all", lambda: stored <= self.numbers("got"))
        self.stage.done(step)


def scenario(stage: Stage) -> None:
    app = Application(stage)
    app.hutong(f"cluster config set num.partitions={PARTITIONS} auto.create.topics.enable=false")
    app.brokers.topics.create(TOPIC, PARTITIONS)
    first = app.topic_ids()[TOPIC]
    stage.start(APPLICATION, *stage.puppet, app.brokers.bootstrap, GROUP, TOPIC)
    app.goes_on("start")

    app.hutong(f"topic delete {TOPIC}")
    app.hutong(f"topic undelete {TOPIC}")
    app.goes_on("undelete")

    app.hutong("cluster config set auto.create.topics.enable=true")
    app.hutong(f"topic delete {TOPIC}")
    stage.until("a client has created the topic", lambda: TOPIC in app.topic_ids())
    app.produces()
    stage.done("created")
    stage.until("the group reads the new topic", lambda: set(app.records(TOPIC)) & app.numbers("got"))
    refused = app.attempt(f"topic undelete {TOPIC} --replace")
    check(refused.returncode != 0 and GROUP in refused.stderr, f"the group isn't named: {refused.stderr}")
    app.hutong(f"topic undelete {TOPIC} --replace --force")
    check(app.topic_ids()[TOPIC] == first, "the topic that came back has another id")
    app.goes_on("replace")

    with app.brokers.killed(app.brokers.leader(TOPIC)):
        app.goes_on("leader-killed")

    stage.kill(APPLICATION)
    stored = Counter(app.records(TOPIC) + app.records(REPLACED))
    lost = app.numbers("acked") - set(stored)
    check(not lost, f"{len(lost)} acknowledged records are in neither topic: {sorted(lost)[:20]}")
    twice = sorted(number for number, count in stored.items() if count > 1)
    check(not twice, f"{len(twice)} records are stored twice: {twice[:20]}")
    failed = app.numbers("failed")
    check(not failed, f"the producer has given up {len(failed)} records")
    stage.done("exactly-once")


main(scenario)

"""Workers of one client library share a queue, while they and the brokers are killed."""

import json
import re
from collections import defaultdict

from brokers import GROUP
from jobs import GROUP_ID, LIMIT, TOPIC, Jobs
from plan import Failed, check
from stage import Stage, main

WORKERS = ["worker-1", "worker-2"]
REJECTED, HOPELESS = -1, 1000
ROUNDS_MAX = 5


def failures(number: int) -> int:
    """How often a job fails before it succeeds."""
    return {3: 1, 5: 2, 7: REJECTED, 9: HOPELESS}.get(number % 50, 0)


class Queue(Jobs):
    count = 0

    def start(self, worker: str) -> None:
        self.stage.start(worker, *self.stage.puppet, self.brokers.bootstrap, GROUP_ID, TOPIC)

    def add(self, count: int, options: str = "") -> None:
        numbers = range(self.count, self.count + count)
        lines = "".join(f"{number}:{number} {failures(number)}\n" for number in numbers)
        self.hutong(f"produce {TOPIC} -K : {options}", lines)
        self.count += count

    def deliveries(self) -> dict[int, list[int]]:
        said = "".join(self.stage.log(worker).read_text() for worker in WORKERS)
        found = defaultdict(list)
        for number, delivery in re.findall(r"^got (\d+) (\d+)$", said, re.M):
            found[int(number)].append(int(delivery))
        return found

    def begin_work(self) -> None:
        """Adds jobs, of which some come later, and returns when the first ones are under way."""
        before = self.count
        self.add(500, "--delay 3s")
        self.add(2500)
        self.stage.until("the work has begun", lambda: len(self.deliveries()) > before)

    def finish(self, step: str) -> None:
        """Each job must have succeeded or have one letter. A hopeless one has a letter."""
        self.stage.until(f"{step}: the queue is empty", self.is_finished)
        deliveries = self.deliveries()
        letters = sorted(int(letter.split()[0]) for letter in self.letters())
        bad = [it for it in range(self.count) if failures(it) in (REJECTED, HOPELESS)]
        check(letters == bad, f"{len(letters)} letters for {len(bad)}: {set(letters) ^ set(bad)}")
        for number in range(self.count):
            last = max(deliveries[number], default=0)
            check(last > failures(number) or number in bad, f"job {number} ends at delivery {last}")
        self.stage.done(step)

    def leader_epochs(self) -> list[int] | None:
        done = self.attempt(f"topic describe {TOPIC} --json")
        return None if done.returncode else [it["leader_epoch"] for it in json.loads(done.stdout)[0]["partitions"]]

    def work_without_election(self) -> range:
        """Returns the numbers of the jobs. A new leader may repeat deliveries, and a busy machine causes elections."""
        for _ in range(ROUNDS_MAX):
            first, epochs = self.count, self.stage.until("all partitions have leaders", self.leader_epochs)
            self.begin_work()
            self.finish("verdicts")
            if self.leader_epochs() == epochs:
                return range(first, self.count)
        raise Failed(f"each of {ROUNDS_MAX} rounds has had an election without a fault")


def scenario(stage: Stage) -> None:
    queue = Queue(stage)
    # While deliveries are counted, a slow worker must not pass for a dead one.
    queue.hutong(f"group alter {GROUP_ID} --config share.session.timeout.ms=30000")
    for worker in WORKERS:
        queue.start(worker)
    stage.until("both have joined", lambda: len(queue.describe().get("members", [])) == 2)
    numbers, deliveries = queue.work_without_election(), queue.deliveries()
    for number in numbers:
        seen = deliveries[number]
        expected = list(range(1, min(max(failures(number), 0) + 1, LIMIT) + 1))
        check(sorted(seen) == expected, f"without faults, job {number} has the deliveries {seen}")
    stage.done("counts")

    queue.hutong(f"group alter {GROUP_ID} --config share.session.timeout.ms=5000")
    queue.begin_work()
    stage.kill(WORKERS[0])
    queue.finish("worker-killed")
    queue.start(WORKERS[0])
    for step, find in {
        "leader-killed": lambda: queue.brokers.leader(TOPIC),
        "coordinator-killed": lambda: queue.brokers.coordinator(GROUP, GROUP_ID),
    }.items():
        broker = find()
        queue.begin_work()
        with queue.brokers.killed(broker):
            queue.add(500)
            queue.finish(step)


main(scenario)

"""kafka-console-share-consumer.sh and kafka-share-groups.sh work on a queue."""

import re
import subprocess

from jobs import GROUP_ID, TOPIC, Jobs
from plan import check
from stage import JAVA, Stage, main
from topics import SECONDS


class Tools(Jobs):
    def run(self, tool: str, arguments: str) -> str:
        command = [*JAVA, "-cp", f"{self.stage.home}/libs/*", f"org.apache.kafka.tools.{tool}"]
        command += ["--bootstrap-server", self.brokers.bootstrap, *arguments.split()]
        done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
        check(done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr[-2000:]}")
        return done.stdout

    def consume(self, options: str) -> list[str]:
        arguments = f"--group {GROUP_ID} --topic {TOPIC} {options}"
        return self.run("consumer.ConsoleShareConsumer", arguments).split()

    def groups(self, arguments: str, pattern: str) -> None:
        said = self.run("consumer.group.ShareGroupCommand", arguments)
        check(re.search(pattern, said, re.M), f"{arguments} says no {pattern}: {said}")


def scenario(stage: Stage) -> None:
    tools, group = Tools(stage), f"--group {GROUP_ID}"
    tools.hutong(f"produce {TOPIC} --partition 0", "a\nb\n")
    check(tools.consume("--max-messages 2") == ["a", "b"], "the first records")
    tools.hutong(f"produce {TOPIC} --partition 0", "c\n")
    check(tools.consume("--max-messages 1 --release") == ["c"], "the record to release")
    check(tools.consume("--max-messages 1 --reject") == ["c"], "the released record")
    stage.until("the record has its letter", lambda: tools.letters() == ["c"])
    stage.done("console")

    tools.hutong(f"produce {TOPIC} --partition 0", "d\n")
    tools.groups("--list --state", rf"^{GROUP_ID} +Empty")
    tools.groups(f"--describe {group}", rf"^{GROUP_ID} +{TOPIC} +0 +3 +1\b")
    tools.groups(f"--describe {group} --state", rf"^{GROUP_ID} .* Empty +0")
    stage.done("describe")
    tools.groups(f"--reset-offsets {group} --topic {TOPIC} --to-earliest --execute", " 0 +0")
    check(tools.consume("--max-messages 4") == list("abcd"), "all records after the reset")
    stage.done("reset-offsets")
    tools.groups(f"--delete-offsets {group} --topic {TOPIC}", "Successful")
    tools.groups(f"--delete {group}", "was successful")
    check(not tools.describe(), "the group is still there")
    stage.done("delete")


main(scenario)

"""kafka-console-share-consumer.sh and kafka-share-groups.sh work on a queue."""

import re

from jobs import GROUP_ID, TOPIC, Jobs
from plan import check
from stage import Stage, main


class Tools(Jobs):
    def consume(self, options: str) -> list[str]:
        arguments = f"--group {GROUP_ID} --topic {TOPIC} {options}"
        tool = "consumer.ConsoleShareConsumer"
        return self.stage.tool(tool, self.brokers.bootstrap, arguments).split()

    def groups(self, arguments: str, pattern: str) -> None:
        tool = "consumer.group.ShareGroupCommand"
        said = self.stage.tool(tool, self.brokers.bootstrap, arguments)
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

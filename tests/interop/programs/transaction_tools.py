"""kafka-transactions.sh and kafka-features.sh look at the transactions of Java's producers."""

import re

from brokers import TRANSACTION, Brokers
from ledger import Ledger
from plan import check
from puppet import TIMEOUT_MS, Puppet, refused
from stage import Stage, main
from transactions import CLIENTS


class Tools:
    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.brokers = Brokers(stage)
        self.puppet = Puppet(stage, self.brokers.bootstrap)
        self.ledger = Ledger(self.brokers, self.puppet, "ledger", 3)

    def run(self, tool: str, arguments: str, status: int = 0) -> str:
        return self.stage.tool(tool, self.brokers.bootstrap, arguments, status)

    def table(self, arguments: str) -> list[dict[str, str]]:
        head, *rows = map(str.split, self.run("TransactionsCommand", arguments).splitlines())
        return [dict(zip(head, row, strict=False)) for row in rows]

    def states(self, options: str = "") -> dict[str, str]:
        rows = self.table(f"list {options}")
        return {row["TransactionalId"]: row["TransactionState"] for row in rows}

    def look(self) -> None:
        for name in ("idle", "done", "undone", "open"):
            self.puppet.open(name)
        self.ledger.commit_one("done")
        self.ledger.write("undone")
        self.ledger.end("undone", "abort")
        self.ledger.write("open")
        states = {"idle": "Empty", "done": "CompleteCommit", "undone": "CompleteAbort"}
        states["open"] = "Ongoing"
        self.stage.until(f"the list is {states}", lambda: self.states() == states)
        equal(set(self.states("--transactional-id-pattern .*done")), {"done", "undone"})
        check("open" not in self.states("--duration-filter 3600000"), "it isn't an hour old")
        self.stage.done("list")

        [row] = self.table("describe --transactional-id open")
        equal(int(row["CoordinatorId"]), self.brokers.coordinator(TRANSACTION, "open"))
        equal((row["TransactionState"], int(row["TransactionTimeoutMs"])), ("Ongoing", TIMEOUT_MS))
        equal(sorted(row["TopicPartitions"].split(",")), ["ledger-0", "ledger-1", "ledger-2"])
        self.run("TransactionsCommand", "describe --transactional-id unknown", status=1)
        self.stage.done("describe")

        producers = self.table("describe-producers --topic ledger --partition 0")
        starts = {it["ProducerId"]: it["CurrentTransactionStartOffset"] for it in producers}
        equal(starts.pop(row["ProducerId"]), str(self.ledger.open["open"][0].offset))
        equal(list(starts.values()), ["None", "None"])
        self.stage.done("describe-producers")

        # With 0 minutes the tool suspects each open transaction, and asks its coordinator.
        for where in ("--topic ledger", f"--broker-id {self.brokers.leader('ledger')}"):
            equal(self.table(f"find-hanging --max-transaction-timeout 0 {where}"), [])
        self.stage.done("find-hanging")

    def end(self, producer: str, arguments: str) -> None:
        """The command must free the records behind the producer's, in all partitions."""
        self.ledger.commit_one("done")
        check(not self.brokers.topics.is_stable("ledger"), "no transaction is open")
        self.run("TransactionsCommand", arguments)
        self.ledger.verify()
        with refused(CLIENTS["java"].fenced + "|InvalidTxnStateException"):
            self.ledger.end(producer, "commit")
        self.stage.done(arguments.split()[0])

    def feature(self) -> int:
        said = self.run("FeatureCommand", "describe")
        return int(re.search(r"transaction\.version.*FinalizedVersionLevel: (\d+)", said)[1])

    def spoken_by_new(self, producer: str) -> int:
        self.puppet.open(producer)
        before = self.brokers.requests("AddPartitionsToTxn")
        self.ledger.commit_one(producer)
        return 1 if self.brokers.requests("AddPartitionsToTxn") > before else 2

    def change_version(self, command: str, version: int, running: str) -> None:
        """A running producer goes on, and a new one speaks the new version."""
        self.ledger.write(running)
        self.run("FeatureCommand", f"{command} --feature transaction.version={version}")
        self.stage.until(f"the feature is {version}", lambda: self.feature() == version)
        self.ledger.end(running, "commit")
        new = f"version-{version}"
        self.stage.until(f"Java speaks {new}", lambda: self.spoken_by_new(new) == version)
        # A running producer hears of the change when it connects again.
        self.ledger.write(new)
        with self.brokers.killed(self.brokers.coordinator(TRANSACTION, running)):
            self.ledger.end(new, "abort")
            for producer in (running, running, running, new):
                self.ledger.commit_one(producer)
        self.ledger.verify()
        self.stage.done(command)


def equal(found: object, expected: object) -> None:
    check(found == expected, f"the tool says {found} instead of {expected}")


def scenario(stage: Stage) -> None:
    tools = Tools(stage)
    tools.look()
    start = tools.ledger.open["open"][0].offset
    tools.end("open", f"abort --topic ledger --partition 0 --start-offset {start}")
    tools.ledger.write("idle")
    tools.end("idle", "forceTerminateTransaction --transactionalId idle")
    equal(tools.feature(), 2)
    tools.change_version("downgrade", 1, running="done")
    tools.change_version("upgrade", 2, running="version-1")


main(scenario)

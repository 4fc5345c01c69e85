"""One client commits, aborts, is fenced, reads and copies, while it and its brokers are killed."""

import re
from itertools import count
from typing import NamedTuple

from brokers import TRANSACTION, Brokers
from copier import copy
from ledger import Ledger, same
from plan import check
from puppet import Puppet, Refused, refused
from stage import Stage, main


class Client(NamedTuple):
    # Of the transaction protocol.
    version: int
    # What a fenced producer reports.
    fenced: str
    # What a member reports that has lost its partitions, if it names itself in its offsets.
    zombie: str | None = None
    groups: tuple[str, ...] = ("classic",)
    # What it reports instead of asking a new coordinator again. The default matches nothing.
    gives_up: str = "(?!)"


BOTH = ("classic", "consumer")
JAVA = ("ProducerFencedException|InvalidProducerEpochException", "CommitFailedException")
LIBRDKAFKA = ("_FENCED", "UNKNOWN_MEMBER_ID|ILLEGAL_GENERATION")
CODES = "PRODUCER_FENCED|INVALID_PRODUCER_EPOCH"
CLIENTS = {
    "java": Client(2, *JAVA, BOTH),
    "java-3": Client(1, *JAVA),
    "confluent-kafka": Client(1, *LIBRDKAFKA, BOTH),
    "confluent-kafka-1.8": Client(1, *LIBRDKAFKA),
    "franz-go": Client(2, CODES, "the session has aborted", BOTH),
    "kafkajs": Client(1, CODES, gives_up="LOAD_IN_PROGRESS|Failed to find group coordinator"),
    "aiokafka": Client(1, "ProducerFenced|InvalidProducerEpoch"),
    # In a group of the new protocol it names generation 0, which Kafka refuses too.
    # It never looks for a coordinator that has moved since it fetched the record.
    "platformatic": Client(1, CODES, "UNKNOWN_MEMBER_ID|NOT_COORDINATOR"),
}
# Three producers share a partition. `a` writes a record, `a*` a large one, `a+` commits and `a-`
# aborts. Each word takes one offset. The large records don't fit into one answer of 1 MiB.
WEAVE = "a b c a b- a- b b+ c c+ a a+ a b a- a a- b+ c* c* a c* c* c- a+".split()
# The start, inside two aborted transactions, at an abort marker, and among the large records.
STARTS = (0, 3, 4, 19)


def commit_and_abort(brokers: Brokers, ledger: Ledger, client: Client) -> None:
    ledger.puppet.open("a")
    ledger.write("a")
    ledger.verify()
    ledger.end("a", "commit")
    ledger.verify()
    brokers.stage.done("commit")

    ledger.write("a")
    ledger.end("a", "abort")
    ledger.commit_one("a")
    ledger.verify()
    brokers.stage.done("abort")

    check(brokers.requests("EndTxn") >= 3, "the metrics don't count the transactions")
    version = 1 if brokers.requests("AddPartitionsToTxn") else 2
    check(version == client.version, f"the client has spoken version {version}")
    brokers.stage.done(f"version-{version}")


def fence(ledger: Ledger, client: Client) -> None:
    """Each producer takes the id from the one before. One learns it by a commit, one by a send."""
    ledger.puppet.open("first", "shared")
    ledger.write("first")
    ledger.puppet.open("second", "shared")
    ledger.write("second")
    with refused(client.fenced):
        ledger.end("first", "commit")
    ledger.puppet.open("third", "shared")
    with refused(client.fenced):
        ledger.write("second")
    ledger.commit_one("third")
    ledger.verify()


def weave(brokers: Brokers, puppet: Puppet) -> Ledger:
    ledger = Ledger(brokers, puppet, "woven", 1)
    puppet.open("b")
    puppet.open("c")
    for offset, word in enumerate(WEAVE):
        if how := {"+": "commit", "-": "abort"}.get(word[-1]):
            ledger.end(word[0], how)
            brokers.stage.until(
                f"the marker has offset {offset}",
                lambda end=offset + 1: brokers.topics.latest("woven", committed=False) == {0: end},
            )
        else:
            ledger.write(word[0], "x" * 400_000 if word[-1] == "*" else "")
            check(ledger.sent[-1].offset == offset, f"word {offset} is at {ledger.sent[-1].offset}")
    ledger.write("a", "end")
    ledger.end("a", "commit")
    ledger.verify()
    return ledger


def read(puppet: Puppet, woven: Ledger, start: int) -> None:
    found = puppet.records("read", "woven", "read_committed", start)
    same(f"from {start}", found, sorted(it for it in woven.committed if it.offset >= start))


def kill_client(brokers: Brokers, ledger: Ledger) -> Ledger:
    """Two transactions stay open. Returns the topic of the one that only its time-out can end."""
    abandoned = Ledger(brokers, ledger.puppet, "abandoned", 1)
    ledger.write("a")
    ledger.puppet.do("open", "gone", "gone", 10_000)
    abandoned.write("gone")
    ledger.puppet.kill()
    ledger.puppet = abandoned.puppet = Puppet(brokers.stage, brokers.bootstrap)
    ledger.puppet.open("reborn", "a")
    ledger.commit_one("reborn")
    abandoned.commit_one("reborn")
    ledger.verify()
    return abandoned


def kill_leader(brokers: Brokers, ledger: Ledger, woven: Ledger, client: Client) -> None:
    """The node that dies coordinates three open transactions, and leads the woven partition."""
    names = (f"id-{n}" for n in count())
    ids = (it for it in names if brokers.coordinator(TRANSACTION, it) == brokers.leader("woven"))
    producers = {name: next(ids) for name in ("kept", "dropped", "ousted")}
    for name, transactional_id in producers.items():
        ledger.puppet.open(name, transactional_id)
        ledger.write(name)

    def end(name: str, how: str) -> None:
        try:
            ledger.end(name, how)
        except Refused as error:
            check(re.search(client.gives_up, str(error)), str(error))
            print(f"     a new producer aborts after {error}", flush=True)
            ledger.puppet.open(name, producers[name])
            del ledger.open[name]

    with brokers.killed(brokers.leader("woven")):
        ledger.write("kept")
        ledger.verify()
        end("kept", "commit")
        end("dropped", "abort")
        ledger.puppet.open("heir", producers["ousted"])
        with refused(f"{client.fenced}|{client.gives_up}"):
            ledger.end("ousted", "commit")
        ledger.commit_one("heir")
        ledger.commit_one("dropped")
        ledger.verify()
        read(ledger.puppet, woven, 0)


def keep_sequences(brokers: Brokers, ledger: Ledger) -> None:
    """If Metadata ever lacks the topic, librdkafka before 1.9 numbers its records from 0 again.

    The broker would then take the second records for repetitions of the first, and drop them.
    """
    ledger.puppet.open("watchful")
    ledger.write("watchful")
    brokers.outage()
    ledger.commit_one("watchful")
    ledger.verify()


def scenario(stage: Stage) -> None:
    client = CLIENTS[stage.folder.name]
    brokers = Brokers(stage)
    ledger = Ledger(brokers, Puppet(stage, brokers.bootstrap), "ledger", 3)
    commit_and_abort(brokers, ledger, client)
    fence(ledger, client)
    stage.done("fencing")

    woven = weave(brokers, ledger.puppet)
    for start in STARTS:
        read(ledger.puppet, woven, start)
    same("uncommitted", ledger.puppet.records("read", "woven", "read_uncommitted", 0), woven.sent)
    stage.done("reads")

    abandoned = kill_client(brokers, ledger)
    stage.done("client-killed")
    kill_leader(brokers, ledger, woven, client)
    stage.done("leader-killed")
    if stage.folder.name == "confluent-kafka-1.8":
        keep_sequences(brokers, ledger)
        stage.done("outage")
        # To send offsets, this client waits for the dead coordinator to return.
        brokers.restarts_at_once = True
    ledger.puppet.kill()

    for protocol in client.groups:
        copy(brokers, protocol, client.zombie)
        stage.done(f"copy-{protocol}")
    abandoned.verify()
    stage.done("time-out")


if __name__ == "__main__":
    main(scenario)

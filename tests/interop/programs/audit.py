"""Compares the ledger of a writer with what a topic holds."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from topics import Record
from writer import Sent


class Place(NamedTuple):
    topic: str
    partition: int
    offset: int


@dataclass
class Contents:
    """The records of a topic, and of the other topics that have had its name."""

    # Where each value is, by partition and offset.
    places: dict[str, list[Place]]
    # The values that a reader of committed records gets.
    visible: set[str]

    @staticmethod
    def of(everything: dict[str, list[Record]], committed: dict[str, list[Record]]) -> "Contents":
        places = defaultdict(list)
        for topic, records in everything.items():
            for record in records:
                places[record.value.decode()].append(Place(topic, record.partition, record.offset))
        visible = {record.value.decode() for records in committed.values() for record in records}
        return Contents(dict(places), visible)


class Breach(NamedTuple):
    rule: str
    sent: Sent


def breaches(ledger: list[Sent], contents: Contents) -> Iterator[Breach]:
    """`ledger` has the records that one writer has sent to the topic, in their order."""
    for sent in ledger:
        yield from (Breach(rule, sent) for rule in broken_by(sent, contents))
    yield from out_of_order(ledger, contents)


def broken_by(sent: Sent, contents: Contents) -> Iterator[str]:
    places = contents.places.get(sent.value, [])
    is_visible = sent.value in contents.visible
    outcome = sent.transaction and sent.transaction.outcome
    # A client repeats a record whose answer it lacks, also into a new topic of the same name.
    if len(places) > len({place.topic for place in places}):
        yield "stored twice"
    if sent.report == "refused" and places:
        yield "reported as not written, but stored"
    if sent.counts() and not is_visible and not sent.may_be_gone:
        yield "missing from a committed transaction" if outcome else "reported as delivered, but missing"
    # A client that doesn't know the offset tells a negative one.
    if sent.report == "delivered" and places and int(sent.detail) >= 0:
        if (sent.partition, int(sent.detail)) not in [(place.partition, place.offset) for place in places]:
            yield "stored at another offset than reported"
    if outcome == "aborted" and is_visible:
        yield "aborted, but visible"
    if outcome and not is_visible and not sent.counts() and sent.report == "delivered" and not sent.may_be_gone:
        if any(other.value in contents.visible for other in sent.transaction.records):
            yield "missing from a transaction that is visible in part"


def out_of_order(ledger: list[Sent], contents: Contents) -> Iterator[Breach]:
    last_offsets: dict[tuple[str, int], int] = {}
    for sent in ledger:
        if sent.report != "delivered":
            continue
        for topic, partition, offset in contents.places.get(sent.value, []):
            if offset < last_offsets.get((topic, partition), -1):
                yield Breach("stored before a record that was sent earlier", sent)
            last_offsets[topic, partition] = offset

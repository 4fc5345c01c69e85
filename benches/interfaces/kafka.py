"""Makes many clients, consumer groups and transactions on a single node, which no command does."""

import socket
import struct
import time
from collections.abc import Sequence

from rig import Bench, Failure

FETCH, OFFSET_COMMIT, JOIN_GROUP, SYNC_GROUP, INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN = 1, 8, 11, 14, 22, 24
# The errors of a coordinator that isn't ready yet.
EARLY = {14, 15, 16}
# Longer than a part takes, so that no member and no transaction expires.
TIMEOUT_MS = 900_000


def text(value: str) -> bytes:
    return struct.pack(">h", len(value.encode())) + value.encode()


def array(items: Sequence[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def sized(value: bytes) -> bytes:
    return struct.pack(">i", len(value)) + value


def numbers(count: int) -> bytes:
    return array([struct.pack(">i", number) for number in range(count)])


class Client:
    def __init__(self, bench: Bench, client_id: str = "interfaces") -> None:
        self.client_id = client_id
        host, port = bench.nodes[0].address.split(":")
        self.socket = bench.enter_context(socket.create_connection((host, int(port))))
        self.responses = bench.enter_context(self.socket.makefile("rb"))

    def send(self, api: int, version: int, body: bytes, error_at: int) -> bytes:
        """Returns the response's body, which has its error code at `error_at`."""
        for _ in range(200):
            self.socket.sendall(sized(struct.pack(">hhi", api, version, 0) + text(self.client_id) + body))
            response = self.responses.read(int.from_bytes(self.responses.read(4)))[4:]
            (code,) = struct.unpack_from(">h", response, error_at) if response else (-1,)
            if code == 0:
                return response
            if code not in EARLY:
                break
            time.sleep(0.05)
        raise Failure(f"a request with the API key {api} has got the error {code}")

    def fetch(self, topic: str) -> None:
        """Reads the first partition of a topic, without a wait."""
        partition = struct.pack(">iqi", 0, 0, 1024)
        request = struct.pack(">iiiib", -1, 0, 0, 1024, 0) + array([text(topic) + array([partition])])
        self.send(FETCH, 4, request, error_at=16 + len(text(topic)))

    def commit(self, group: str, topics: Sequence[str], partitions: int) -> None:
        """Commits the offset 0 in all partitions of these topics."""
        offsets = array([struct.pack(">iq", number, 0) + text("") for number in range(partitions)])
        head = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1)
        self.send(OFFSET_COMMIT, 2, head + array([text(topic) + offsets for topic in topics]), error_at=-2)

    def join(self, group: str, topic: str, partitions: int) -> None:
        """Gives a group one member, which reads all partitions of a topic."""
        subscription = b"\0\0" + array([text(topic)]) + sized(b"")
        protocols = text("consumer") + array([text("range") + sized(subscription)])
        joined = self.send(JOIN_GROUP, 0, text(group) + struct.pack(">i", TIMEOUT_MS) + text("") + protocols, error_at=0)
        generation, leader = joined[2:6], joined[6 + len(text("range")) :]
        member = leader[: 2 + int.from_bytes(leader[:2])]
        assignment = b"\0\0" + array([text(topic) + numbers(partitions)]) + sized(b"")
        self.send(SYNC_GROUP, 0, text(group) + generation + member + array([member + sized(assignment)]), error_at=0)

    def begin(self, transactional_id: str, topic: str, partitions: int) -> None:
        """Opens a transaction in all partitions of a topic."""
        producer = self.send(INIT_PRODUCER_ID, 0, text(transactional_id) + struct.pack(">i", TIMEOUT_MS), error_at=4)[6:16]
        self.send(ADD_PARTITIONS_TO_TXN, 0, text(transactional_id) + producer + array([text(topic) + numbers(partitions)]), error_at=-2)

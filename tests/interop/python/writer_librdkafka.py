"""The writer of librdkafka, for ../deliveries. ../README.md has the commands and the reports.

It calls the library inside confluent-kafka directly. The Python binding hides `rd_kafka_message_status`, which tells
whether a failed record may have been written.
"""

import ctypes
import os
import sys
import threading
from ctypes import POINTER, c_char_p, c_int, c_int32, c_int64, c_size_t, c_void_p

from confluent_kafka import cimpl

# A symbol is also looked up in the libraries that the binding is linked to.
LIBRARY = ctypes.CDLL(cimpl.__file__)
PRODUCER = 0
COPY_VALUE = 2
NOT_PERSISTED = 0
NO_TIMEOUT = -1
TEXT_BYTES = 512

# Whether a record of the open transaction has failed.
has_failed = threading.Event()


class Message(ctypes.Structure):
    """The first fields of `rd_kafka_message_t`."""

    _fields_ = [
        ("error", c_int),
        ("topic", c_void_p),
        ("partition", c_int32),
        ("value", c_void_p),
        ("value_bytes", c_size_t),
        ("key", c_void_p),
        ("key_bytes", c_size_t),
        ("offset", c_int64),
    ]


class Fatal(Exception):
    """The producer can't go on."""


def call(name: str, *arguments: object, returns: type | None = c_int) -> object:
    function = getattr(LIBRARY, f"rd_kafka_{name}")
    function.restype = returns
    result = function(*arguments)
    return c_void_p(result) if returns is c_void_p else result


def say(line: str) -> None:
    os.write(1, line.replace("\n", " ").encode() + b"\n")


def error_name(code: int) -> str:
    return call("err2name", code, returns=c_char_p).decode()


def error_text(error: c_void_p) -> str:
    return call("error_string", error, returns=c_char_p).decode()


@ctypes.CFUNCTYPE(None, c_void_p, POINTER(Message), c_void_p)
def on_delivery(_producer: int, pointer: POINTER(Message), _opaque: int) -> None:
    message = pointer.contents
    value = ctypes.string_at(message.value, message.value_bytes).decode()
    if not message.error:
        say(f"delivered {value} {message.offset}")
        return
    has_failed.set()
    if call("message_status", pointer) == NOT_PERSISTED:
        say(f"refused {value} {error_name(message.error)}")
    else:
        say(f"doubtful {value} {error_name(message.error)}")


class Writer:
    def __init__(self, bootstrap: str, timeout_ms: str, transactional_id: str = "") -> None:
        self.topics: dict[str, c_void_p] = {}
        settings = {
            "bootstrap.servers": bootstrap,
            "enable.idempotence": "true",
            "message.timeout.ms": timeout_ms,
            "reconnect.backoff.max.ms": "500",
            # Otherwise the client looks for a topic that it has missed only after five minutes.
            "topic.metadata.refresh.interval.ms": "2000",
            "metadata.max.age.ms": "900000",
        }
        if transactional_id:
            settings |= {"transactional.id": transactional_id, "transaction.timeout.ms": timeout_ms}
        why = ctypes.create_string_buffer(TEXT_BYTES)
        config = call("conf_new", returns=c_void_p)
        for name, value in settings.items():
            if call("conf_set", config, name.encode(), value.encode(), why, c_size_t(TEXT_BYTES)):
                raise Fatal(why.value.decode())
        call("conf_set_dr_msg_cb", config, on_delivery, returns=None)
        self.producer = call("new", PRODUCER, config, why, c_size_t(TEXT_BYTES), returns=c_void_p)
        if not self.producer:
            raise Fatal(why.value.decode())
        threading.Thread(target=self.poll, daemon=True).start()
        if transactional_id:
            self.must("init_transactions", NO_TIMEOUT)

    def poll(self) -> None:
        """Calls `on_delivery`, and watches for a fatal error."""
        why = ctypes.create_string_buffer(TEXT_BYTES)
        while not (code := call("fatal_error", self.producer, why, c_size_t(TEXT_BYTES))):
            call("poll", self.producer, 100)
        say(f"fatal {error_name(code)} {why.value.decode()}")

    def until_answered(self, name: str, *arguments: int) -> c_void_p:
        """Repeats a transactional call while the client asks for that. Returns its error, which is null after a success."""
        while True:
            error = call(name, self.producer, *arguments, returns=c_void_p)
            if not error or not call("error_is_retriable", error):
                return error

    def must(self, name: str, *arguments: int) -> None:
        if error := self.until_answered(name, *arguments):
            raise Fatal(f"{name}: {error_text(error)}")

    def send(self, topic: str, partition: str, value: str) -> None:
        if topic not in self.topics:
            self.topics[topic] = call("topic_new", self.producer, topic.encode(), None, returns=c_void_p)
        data = value.encode()
        if call("produce", self.topics[topic], int(partition), COPY_VALUE, data, c_size_t(len(data)), None, c_size_t(0), None):
            has_failed.set()
            say(f"refused {value} {error_name(call('last_error'))}")

    def begin(self) -> None:
        has_failed.clear()
        self.must("begin_transaction")

    def commit(self) -> None:
        error = self.until_answered("commit_transaction", NO_TIMEOUT)
        if not error:
            say("committed")
        elif call("error_txn_requires_abort", error):
            self.roll_back(error_text(error))
        else:
            raise Fatal(f"commit_transaction: {error_text(error)}")

    def abort(self) -> None:
        # librdkafka would also end a transaction that it is still announcing to the coordinator, and a refusal of that is
        # fatal. So wait for the records, unless one has failed: the client then sends no more.
        while not has_failed.is_set() and call("flush", self.producer, 100):
            pass
        self.roll_back("")

    def roll_back(self, why: str) -> None:
        # Each attempt drops the queued records. A batch that comes back to the queue later would hold up a single one.
        self.must("abort_transaction", 2000)
        say(f"aborted {why}")


try:
    writer = Writer(*sys.argv[1:])
    say("ready")
    for line in sys.stdin:
        command, *words = line.split()
        getattr(writer, command)(*words)
except Fatal as error:
    say(f"fatal {error}")
    sys.stdin.read()

"""The pipe of kcat. It writes the properties under librdkafka's names, and becomes kcat."""

import os

from pipe import Login, main


def kcat(login: Login, *arguments: str) -> None:
    file = login.file.with_suffix(f".{os.getpid()}.conf")
    file.write_text("".join(f"{name}={value}\n" for name, value in login.for_librdkafka().items()))
    # Without -E, kcat ends when the broker has closed all of its connections, as it does when sessions are over.
    os.execvp("kcat", ["kcat", "-E", "-F", str(file), *arguments])


def produce(login: Login, topic: str) -> None:
    kcat(login, "-P", "-t", topic, "-K", "\t", "-X", "enable.idempotence=true")


def consume(login: Login, topic: str, group: str, count: int) -> None:
    kcat(login, "-G", group, "-X", "auto.offset.reset=earliest", "-c", str(count), "-u", "-f", r"%p\t%o\t%k\t%s\n", topic)


main(produce, consume)

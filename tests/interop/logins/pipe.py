"""What the pipes of the Python clients share. ../README.md says what a pipe does."""

import re
import ssl
import sys
from collections.abc import Callable
from pathlib import Path


class Login:
    """A properties file of Kafka's Java client, which other clients need under other names."""

    def __init__(self, file: str) -> None:
        self.file = Path(file)
        properties = dict(line.split("=", 1) for line in self.file.read_text().splitlines())
        jaas = dict(re.findall(r'(\w+)="([^"]*)"', properties.get("sasl.jaas.config", "")))
        token_url = properties.get("sasl.oauthbearer.token.endpoint.url")
        self.bootstrap = properties["bootstrap.servers"]
        self.protocol = properties["security.protocol"]
        self.ca = properties["ssl.truststore.location"]
        self.keystore = properties.get("ssl.keystore.location")
        self.mechanism = properties.get("sasl.mechanism")
        self.rack = properties.get("client.rack")
        self.user = jaas.get("username")
        self.password = jaas.get("password")
        self.token = Path(token_url.removeprefix("file:")).read_text() if token_url else ""

    def for_librdkafka(self) -> dict[str, object]:
        settings = {
            "bootstrap.servers": self.bootstrap,
            "security.protocol": self.protocol,
            "ssl.ca.location": self.ca,
            "ssl.certificate.location": self.keystore,
            "ssl.key.location": self.keystore,
            "sasl.mechanism": self.mechanism,
            "sasl.username": self.user,
            "sasl.password": self.password,
            "client.rack": self.rack,
        }
        return {name: value for name, value in settings.items() if value}

    def as_keywords(self, newest: ssl.TLSVersion = ssl.TLSVersion.MAXIMUM_SUPPORTED) -> dict[str, object]:
        """The arguments that kafka-python and aiokafka have in common."""
        context = ssl.create_default_context(cafile=self.ca)
        # The default from Python 3.13 on. It asks more of the certificates that `hutong cert` makes.
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.maximum_version = newest
        if self.keystore:
            context.load_cert_chain(self.keystore)
        settings = {
            "bootstrap_servers": self.bootstrap,
            "security_protocol": self.protocol,
            "ssl_context": context,
            "sasl_mechanism": self.mechanism,
            "sasl_plain_username": self.user,
            "sasl_plain_password": self.password,
        }
        return {name: value for name, value in settings.items() if value}


def key_and_value(line: bytes) -> tuple[bytes, bytes]:
    key, value = line.rstrip(b"\n").split(b"\t")
    return key, value


def show(partition: int, offset: int, key: bytes, value: bytes) -> None:
    print(partition, offset, key.decode(), value.decode(), sep="\t", flush=True)


def main(produce: Callable[[Login, str], None], consume: Callable[[Login, str, str, int], None]) -> None:
    match sys.argv[1:]:
        case ["produce", file, topic]:
            produce(Login(file), topic)
        case ["consume", file, topic, group, count]:
            consume(Login(file), topic, group, int(count))
        case _:
            sys.exit("arguments: produce PROPERTIES TOPIC | consume PROPERTIES TOPIC GROUP COUNT")

"""Makes a user with its rights, and the properties files with which a client logs in as that user."""

import secrets
import subprocess
from dataclasses import dataclass
from pathlib import Path

import provider
from plan import PARTITIONS, check

SECURITY = "org.apache.kafka.common.security"


@dataclass(frozen=True)
class Broker:
    """The broker that ../secured.sh has started."""

    program: str
    folder: Path
    sasl_address: str
    ssl_address: str
    metrics_address: str
    session_seconds: float

    def command(self, *arguments: str | Path, stdin: str = "") -> str:
        """Runs `hutong`. The environment has the super user's login."""
        done = subprocess.run([self.program, *arguments], input=stdin, capture_output=True, text=True)
        check(done.returncode == 0, f"hutong {' '.join(map(str, arguments))}: {done.stderr}")
        return done.stdout


@dataclass(frozen=True)
class Account:
    """A user who may use the topic and the group with its own name. It may only describe the forbidden topic."""

    name: str
    forbidden: str
    properties: Path
    wrong_properties: Path


def make_account(broker: Broker, name: str, mechanism: str) -> Account:
    account = Account(name, f"{name}-forbidden", broker.folder / f"{name}.properties", broker.folder / f"{name}-wrong.properties")
    principal = f"User:{name}"
    common = {"bootstrap.servers": broker.sasl_address, "security.protocol": "SASL_SSL", "sasl.mechanism": mechanism}
    if mechanism == "certificate":
        principal = f"User:CN={name}"
        common = {"bootstrap.servers": broker.ssl_address, "security.protocol": "SSL"}
        right, wrong = (by_certificate(broker, broker.folder / ca, name) for ca in ("tls", "unknown-tls"))
    elif mechanism == "OAUTHBEARER":
        right, wrong = (by_token(broker.folder / key, name) for key in (provider.KEY, provider.UNKNOWN_KEY))
    else:
        # SCRAM's messages give commas and equals signs a meaning.
        password = f"a, b={secrets.token_hex(8)}"
        broker.command("user", "create", name, stdin=password)
        right, wrong = (by_password(mechanism, name, it) for it in (password, password + "x"))
    common |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": f"{broker.folder}/tls/ca.crt"}
    for file, login in (account.properties, right), (account.wrong_properties, wrong):
        file.write_text("".join(f"{key}={value}\n" for key, value in (common | login).items()))

    for topic in name, account.forbidden:
        broker.command("topic", "create", topic, "--partitions", str(PARTITIONS))
    broker.command("acl", "produce", principal, "--topic", name)
    broker.command("acl", "consume", principal, "--topic", name, "--group", name)
    # With this right a client gets past Metadata, so that Produce and Fetch themselves must refuse it.
    broker.command("acl", "allow", principal, "describe", "--topic", account.forbidden)
    return account


def by_password(mechanism: str, user: str, password: str) -> dict[str, str]:
    module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
    return {"sasl.jaas.config": f'{SECURITY}.{module} required username="{user}" password="{password}";'}


def by_token(key: Path, user: str) -> dict[str, str]:
    file = key.with_suffix(f".{user}.token")
    file.write_text(provider.token(key, user))
    return {
        "sasl.jaas.config": f"{SECURITY}.oauthbearer.OAuthBearerLoginModule required;",
        "sasl.login.callback.handler.class": f"{SECURITY}.oauthbearer.OAuthBearerLoginCallbackHandler",
        "sasl.oauthbearer.token.endpoint.url": f"file:{file}",
    }


def by_certificate(broker: Broker, ca: Path, user: str) -> dict[str, str]:
    broker.command("cert", "create-client", ca, user)
    # A keystore has the key and the certificate in one file.
    keystore = ca / f"{user}.pem"
    keystore.write_text((ca / f"{user}.key").read_text() + (ca / f"{user}.crt").read_text())
    return {"ssl.keystore.type": "PEM", "ssl.keystore.location": str(keystore)}

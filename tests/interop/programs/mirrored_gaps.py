"""Lets Kafka compact the topics of gaps.py, and mirrors them with a login on both sides.

../compacted has started the target, and the environment names it and its super user.
"""

import os
import re
from pathlib import Path
from types import SimpleNamespace

import gaps
from plan import check
from source import Kafka, run
from stage import Stage, main

PAGE = Path(__file__).parents[3] / "docs/operate/mirror.md"


def scenario(stage: Stage) -> None:
    kafka = Kafka(stage, acls=True)
    address = kafka.topics.bootstrap
    plain = SimpleNamespace(
        as_keywords=lambda: {"bootstrap_servers": address}, for_librdkafka=lambda: kafka.topics.settings
    )
    gaps.make(plain, kafka.topics, segment_ms=1)
    os.environ["PATH"] = f"{Path(stage.hutong).parent}:{os.environ['PATH']}"
    os.chdir(stage.folder)
    Path("password").write_text("a long enough password")
    create = "hutong user create {} --new-password-file password"

    def there(lines: str) -> None:
        run("env", "-u", "HUTONG_COMMAND_CONFIG", f"HUTONG_BOOTSTRAP={address}", "bash", "-ec", lines)

    def here(lines: str, status: int | None = 0) -> str:
        return run("bash", "-ec", lines, status=status)

    rights = re.findall(r"```sh\n(hutong acl .*?)```", PAGE.read_text(), re.S)
    there(rights[0] + create.format("ann"))
    there("hutong acl produce User:ann --topic gzip")
    there("hutong quota set --for-user ann --producer-byte-rate 7MiB")
    there("hutong consume gzip --group readers --from beginning --count 1")
    here(rights[1] + create.format("mirror"))

    mirror = f"hutong mirror --from-config {kafka.login} --user mirror --password-file password"
    said = here(f"{mirror} check")
    check("the password of ann" in said and "1 consumer group" in said and "AUTHORIZATION" not in said, said)
    said = here(f"hutong mirror check --from {kafka.tls['bootstrap.servers']}", status=1)
    check("TLS" in said and "--from-config" in said, said)
    said = here(f"hutong mirror check --from-config {stage.properties('tls', kafka.tls)}", status=1)
    check("expects a login; the file of --from-config" in said, said)
    here("hutong acl disable")
    for command in ("check", "run"):
        check("--no-acls" in here(f"{mirror} {command}", status=1), f"{command} doesn't refuse an open target")
    here("hutong acl enable")
    # At this rate a fetch has one large batch, so that markers stand for the gaps at their ends.
    stage.start("mirror", "bash", "-c", f"exec {mirror} run --per-second 64KiB")
    stage.until("ACLs are copied", lambda: "User:ann" in here("hutong acl list"))
    stage.until("quotas are copied", lambda: "7 MiB" in here("hutong quota list"))
    there("hutong acl remove ann --all")
    stage.until("a revoked right is removed", lambda: "User:ann" not in here("hutong acl list"))
    stage.done("logins acls quotas")
    here(f"{mirror} promote --all")
    check("readers" in here("hutong group list"), "the group is missing")
    check("AUTHORIZATION" not in stage.log("mirror").read_text(), "the manual's rights are too few")


main(scenario)

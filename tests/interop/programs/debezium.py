"""Debezium sends the changes of a table in PostgreSQL, and goes on when its worker is killed."""

import json
import subprocess

from connect import start_worker
from plan import check
from stage import Stage, http, main

ROWS = 300
JSON = "org.apache.kafka.connect.json.JsonConverter"
# PostgreSQL refuses to run as root. With the namespaces, its processes and their memory end together.
APART = ["unshare", "--map-user=65534", "--ipc", "--pid", "--kill-child"]


class Database:
    def __init__(self, stage: Stage) -> None:
        self.programs = stage.home / "postgres" / "bin"
        self.host, self.port = stage.address().split(":")
        data = f"--pgdata={stage.folder}/postgres"
        create = [*APART, self.programs / "initdb", data, "--username=postgres", "--no-sync"]
        subprocess.run([*create, "--auth=trust"], check=True, stdout=subprocess.DEVNULL)
        options = ["-h", self.host, "-p", self.port, "-k", "", "-c", "wal_level=logical"]
        server = [f"{self.programs}/postgres", "-D", f"{stage.folder}/postgres", *options]
        stage.start("postgres", *APART, *server)
        stage.until("PostgreSQL is up", lambda: self.succeeds("SELECT 1"))

    def succeeds(self, sql: str) -> bool:
        command = [self.programs / "psql", "-h", self.host, "-p", self.port, "-U", "postgres"]
        return not subprocess.run([*command, "-c", sql], capture_output=True).returncode

    def run(self, sql: str) -> None:
        check(self.succeeds(sql), f"PostgreSQL refuses {sql}")


def scenario(stage: Stage) -> None:
    topics, database = stage.cluster("broker"), Database(stage)
    database.run("CREATE TABLE orders (id int PRIMARY KEY, amount int)")
    database.run(f"INSERT INTO orders SELECT generate_series(1, {ROWS}), 0")
    first = start_worker(stage, topics)
    connector = {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": database.host,
        "database.port": database.port,
        "database.user": "postgres",
        "database.dbname": "postgres",
        "topic.prefix": "shop",
        "topic.creation.default.partitions": 3,
        "topic.creation.default.replication.factor": -1,
        "topic.creation.default.cleanup.policy": "compact",
    }
    for part in ("key", "value"):
        connector |= {f"{part}.converter": JSON, f"{part}.converter.schemas.enable": False}
    url = f"http://{first}/connectors/shop"
    stage.until("the connector is added", lambda: http("PUT", f"{url}/config", connector)[0] == 201)

    def changes() -> list[tuple[int, dict | None]]:
        records = topics.read("shop.public.orders")
        return [(json.loads(it.key)["id"], json.loads(it.value or "null")) for it in records]

    def wait_for(expected: dict[int, int]) -> None:
        def table() -> dict[int, int]:
            last = dict(changes()).items()
            return {key: it["after"]["amount"] for key, it in last if it and it["after"]}

        stage.until("the topic has the table's rows", lambda: table() == expected)

    wait_for(dict.fromkeys(range(1, ROWS + 1), 0))
    stage.done("snapshot")

    database.run("UPDATE orders SET amount = id")
    wait_for({key: key for key in range(1, ROWS + 1)})

    def is_past_snapshot() -> bool:
        offsets = http("GET", f"{url}/offsets")[1].get("offsets")
        return bool(offsets) and not offsets[0]["offset"].get("snapshot")

    stage.until("the position in the database's log is stored", is_past_snapshot)
    stage.done("streamed")

    stage.kill(first)
    database.run("DELETE FROM orders WHERE id % 2 = 0")
    start_worker(stage, topics)
    # A new snapshot would not tell of the rows that are gone.
    wait_for({key: key for key in range(1, ROWS + 1, 2)})
    stage.done("worker-killed")


if __name__ == "__main__":
    main(scenario)

"""The health check of a Micronaut application follows the cluster."""

from plan import check
from stage import Stage, http, main


def scenario(stage: Stage) -> None:
    topics = stage.cluster("broker")
    host, port = stage.address().split(":")
    stage.java(
        "application",
        "Application",
        f"--micronaut.server.host={host}",
        f"--micronaut.server.port={port}",
        f"--kafka.bootstrap.servers={topics.bootstrap}",
        "--kafka.health-timeout=3s",
        "--endpoints.health.details-visible=ANONYMOUS",
    )

    def says(status: int, word: str) -> bool:
        found, health = http("GET", f"http://{host}:{port}/health")
        if found:
            check("kafka" in health.get("details", {}), f"Kafka's health isn't checked: {health}")
        return found == status and health["details"]["kafka"]["status"] == word

    stage.until("the application is up", lambda: says(200, "UP"))
    stage.done("up")

    if stage.nodes > 1:
        stage.kill("broker-1")
        stage.until("the application is up with a majority", lambda: says(200, "UP"))
        stage.done("up-without-a-node")

    for name in [name for name in stage.running if name.startswith("broker")]:
        stage.kill(name)
    stage.until("the application is down", lambda: says(503, "DOWN"))
    stage.done("down")


if __name__ == "__main__":
    main(scenario)

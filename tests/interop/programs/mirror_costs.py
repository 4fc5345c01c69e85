"""Measures the CPU time of a mirror beside MirrorMaker 2, and a mirror of 10,000 partitions."""

import json
import os
import random
import re
import signal
import statistics
import time
from pathlib import Path

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import NewTopic
from plan import check
from source import Kafka, run
from stage import Stage, main
from topics import SECONDS, Topics

PAGE = Path(__file__).parents[3] / "docs/reference/kafka.md"
RECORDS, ROUNDS = 400_000, 3


def cpu_seconds(stage: Stage, name: str) -> float:
    fields = Path(f"/proc/{stage.running[name].pid}/stat").read_text().rsplit(")")[-1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def fill(topics: Topics, places: list[tuple[str, int]], each: int) -> None:
    """Records of 1 KiB, which lz4 halves. A full batch then has 64 KiB."""
    settings = {"compression.type": "lz4", "batch.size": 128 << 10, "linger.ms": 500}
    producer, dice = Producer(topics.settings | settings), random.Random(1)
    for topic, partition in places:
        for _ in range(each):
            while len(producer) > 50_000:
                producer.poll(0.01)
            producer.produce(topic, dice.randbytes(512) * 2, partition=partition)
    check(producer.flush(SECONDS) == 0, "records aren't acknowledged")


def mirror(stage: Stage, command: str, source: Topics, target: Topics) -> list[str]:
    return [stage.hutong, "mirror", command, "--from", source.bootstrap, "--bootstrap", target.bootstrap]


def start_mirror_maker(stage: Stage, source: Topics, target: Topics) -> None:
    """With the files of the manual's way back, full batches, and Java's optimising compiler."""
    text = PAGE.read_text().replace("hutong:9092", source.bootstrap).replace("kafka:9092", target.bootstrap)
    text = text.replace("/var/tmp", str(stage.folder)).replace("factor=3", f"factor={stage.nodes}")
    blocks = re.findall(r"<<END\n(.*?)END", text, re.S)
    worker, connector = (dict(line.split("=", 1) for line in it.splitlines()) for it in blocks)
    worker |= {"listeners": f"http://{stage.address()}", "plugin.discovery": "service_load"}
    worker |= {"producer.compression.type": "lz4", "producer.batch.size": 64 << 10, "producer.linger.ms": 100}
    files = stage.properties("worker", worker), stage.properties("connector", connector)
    java = ["java", "-Xms1g", "-Xmx1g", f"-Djava.io.tmpdir={stage.folder}", "-cp", f"{stage.home}/libs/*"]
    stage.start("MirrorMaker 2", *java, "org.apache.kafka.connect.cli.ConnectStandalone", *files)


def beside_mirror_maker(stage: Stage, ours: Topics, theirs: Topics) -> None:
    source = Kafka(stage).topics
    source.create("bulk", 8)
    targets = {"hutong mirror": ours, "MirrorMaker 2": theirs}
    stage.start("hutong mirror", *mirror(stage, "run", source, ours))
    start_mirror_maker(stage, source, theirs)

    def copy(name: str) -> float:
        before, ends = cpu_seconds(stage, name), source.latest("bulk", False)
        stage.running[name].send_signal(signal.SIGCONT)
        stage.until(f"{name} has copied all", lambda: targets[name].latest("bulk", False) == ends)
        stage.running[name].send_signal(signal.SIGSTOP)
        return cpu_seconds(stage, name) - before

    rounds = []
    # The first two rounds warm Java up.
    for _ in range(2 + ROUNDS):
        fill(source, [("bulk", it) for it in range(8)], RECORDS // 8)
        rounds.append({name: copy(name) for name in targets})
    megabytes = sum(it.stat().st_size for it in stage.folder.glob("kafka-1/bulk-*/*.log")) / 1e6 / len(rounds)
    for name in targets:
        rates = [round(megabytes / it[name]) for it in rounds[2:]]
        print(f"     {name}: {statistics.median(rates)} MB for each CPU second, the median of {rates}")
        stage.kill(name)
    stage.kill("kafka-1")
    stage.done("beside-mirror-maker")


def many_partitions(stage: Stage, source: Topics, target: Topics) -> None:
    names = [f"many-{it}" for it in range(1000)]
    for made in source.admin.create_topics([NewTopic(it, 10) for it in names]).values():
        made.result()
    places = [(name, it) for name in names for it in range(10)]
    fill(source, places, 100)
    offsets = [TopicPartition(*it, 50) for it in places]
    source.consumer("readers").commit(offsets=offsets, asynchronous=False)
    chosen = ["--topics", "many-.*"]
    stage.start("many", *mirror(stage, "run", source, target), *chosen)
    stage.until("the offsets are copied", lambda: time.sleep(1) or target.committed("readers", names[-1]))
    status = json.loads(run(*mirror(stage, "status", source, target), *chosen, "--json"))
    check([it["lag"] for it in status] == [0] * len(names), "offsets have come before their records")
    before = cpu_seconds(stage, "many")
    time.sleep(30)
    idle = (cpu_seconds(stage, "many") - before) / 30
    peak = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{stage.running['many'].pid}/status").read_text())[0])
    print(f"     10,000 partitions: {peak >> 10} MiB at most, and {idle:.1%} of a CPU when idle")
    check(peak < 256 << 10, "the mirror takes too much memory")
    stage.done("many-partitions")


def scenario(stage: Stage) -> None:
    east, west = stage.cluster("east"), stage.cluster("west")
    beside_mirror_maker(stage, east, west)
    many_partitions(stage, east, west)


main(scenario)

"""The puppet of aiokafka. ../README.md has the commands."""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRecord, TopicPartition

BOOTSTRAP = sys.argv[1]


def show(record: ConsumerRecord) -> str:
    return f"{record.partition}:{record.offset}:{record.value.decode()}"


class Puppet:
    def __init__(self) -> None:
        self.producers: dict[str, AIOKafkaProducer] = {}

    async def open(self, name: str, transactional_id: str, timeout: str) -> None:
        self.producers[name] = AIOKafkaProducer(
            bootstrap_servers=BOOTSTRAP,
            transactional_id=transactional_id,
            transaction_timeout_ms=int(timeout),
        )
        await self.producers[name].start()

    async def join(self, name: str, id_: str, timeout: str, group: str, _: str, topic: str) -> None:
        await self.open(name, id_, timeout)
        self.group = group
        self.member = AIOKafkaConsumer(
            topic,
            bootstrap_servers=BOOTSTRAP,
            group_id=group,
            isolation_level="read_committed",
            enable_auto_commit=False,
            auto_offset_reset="earliest",
            session_timeout_ms=3000,
            heartbeat_interval_ms=300,
        )
        await self.member.start()

    async def begin(self, name: str) -> None:
        await self.producers[name].begin_transaction()

    async def send(self, name: str, topic: str, partition: str, value: str) -> list[int]:
        sent = await self.producers[name].send_and_wait(topic, value.encode(), None, int(partition))
        return [sent.offset]

    async def offsets(self, name: str) -> None:
        ends = {partition: records[-1].offset + 1 for partition, records in self.polled.items()}
        await self.producers[name].send_offsets_to_transaction(ends, self.group)

    async def commit(self, name: str) -> None:
        await self.producers[name].commit_transaction()

    async def abort(self, name: str) -> None:
        await self.producers[name].abort_transaction()

    async def poll(self, _name: str) -> list[str]:
        self.polled = await self.member.getmany(timeout_ms=200, max_records=5)
        return [show(it) for records in self.polled.values() for it in records]

    async def read(self, topic: str, isolation: str, offset: str) -> list[str]:
        partition = TopicPartition(topic, 0)
        reader = AIOKafkaConsumer(bootstrap_servers=BOOTSTRAP, isolation_level=isolation)
        async with reader:
            reader.assign([partition])
            reader.seek(partition, int(offset))
            shown = [show(await reader.getone())]
            while not shown[-1].endswith(":end"):
                shown.append(show(await reader.getone()))
        return shown


async def obey() -> None:
    puppet = Puppet()
    while line := await asyncio.to_thread(sys.stdin.readline):
        command, *words = line.split()
        try:
            print("ok", *(await getattr(puppet, command)(*words) or []), flush=True)
        except Exception as error:
            print("error", repr(error), repr(error.__cause__), flush=True)


asyncio.run(obey())

"""The pipe of aiokafka."""

import asyncio
import contextlib
import ssl
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.abc import AbstractTokenProvider
from pipe import Login, key_and_value, main, show


def settings(login: Login) -> dict[str, object]:
    class Tokens(AbstractTokenProvider):
        async def token(self) -> str:
            return login.token

    # One client stands for all that have no TLS 1.3.
    return login.as_keywords(newest=ssl.TLSVersion.TLSv1_2) | {"sasl_oauth_token_provider": Tokens()}


async def produce(login: Login, topic: str) -> None:
    async with AIOKafkaProducer(**settings(login), enable_idempotence=True) as producer:
        answers = []
        while line := await asyncio.to_thread(sys.stdin.buffer.readline):
            key, value = key_and_value(line)
            answers.append(await producer.send(topic, value, key))
        await asyncio.gather(*answers)


async def consume(login: Login, topic: str, group: str, count: int) -> None:
    consumer = AIOKafkaConsumer(topic, **settings(login), group_id=group, auto_offset_reset="earliest")
    await consumer.start()
    for _ in range(count):
        message = await consumer.getone()
        show(message.partition, message.offset, message.key, message.value)
    await consumer.commit()
    # aiokafka raises this if it is stopped while it waits to connect again.
    with contextlib.suppress(asyncio.CancelledError):
        await consumer.stop()


main(lambda *arguments: asyncio.run(produce(*arguments)), lambda *arguments: asyncio.run(consume(*arguments)))

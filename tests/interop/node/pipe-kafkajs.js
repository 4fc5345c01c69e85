// The pipe of kafkajs.

import kafkajs from 'kafkajs'
import { batches, main, show } from './pipe.js'

const { Kafka, Partitioners, logLevel } = kafkajs

function client({ bootstrap, tls, mechanism, username, password, token }) {
  return new Kafka({
    brokers: [bootstrap],
    ssl: tls,
    sasl: mechanism && { mechanism, username, password, oauthBearerProvider: async () => ({ value: token }) },
    // By default it logs in again 10 s before a session ends. With shorter sessions, that is before
    // each request.
    reauthenticationThreshold: 500,
    logLevel: logLevel.ERROR
  })
}

async function produce(login, topic) {
  const producer = client(login).producer({ idempotent: true, createPartitioner: Partitioners.DefaultPartitioner })
  await producer.connect()
  for await (const messages of batches()) await producer.send({ topic, messages })
  await producer.disconnect()
}

async function consume(login, topic, groupId, count) {
  const consumer = client(login).consumer({ groupId, maxWaitTimeInMs: 500 })
  const { promise, resolve, reject } = Promise.withResolvers()
  consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error))
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  const eachMessage = async ({ partition, message }) => {
    show({ partition, ...message })
    if (--count === 0) resolve()
  }
  await Promise.all([consumer.run({ eachMessage }), promise])
  await consumer.disconnect()
}

await main({ produce, consume })

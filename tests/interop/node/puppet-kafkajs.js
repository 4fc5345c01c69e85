// The puppet of kafkajs.

import kafkajs from 'kafkajs'
import { brokers, Inbox, obey, session } from './puppet.js'

const { Kafka, Partitioners, logLevel } = kafkajs
const logCreator = () => ({ log }) => console.error(log.message, log.error ?? '')
const retry = { retries: 30, maxRetryTime: 1000 }
const kafka = new Kafka({ brokers, retry, logLevel: logLevel.ERROR, logCreator })
const producers = {}
const transactions = {}
let member

async function consume(groupId, topic, readUncommitted) {
  const consumer = kafka.consumer({ groupId, readUncommitted, maxWaitTimeInMs: 100, ...session })
  const inbox = new Inbox()
  consumer.on(consumer.events.CRASH, ({ payload }) => { inbox.error = payload.error })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  const eachMessage = async ({ partition, message }) => {
    inbox.records.push({ partition, ...message })
  }
  // Not awaited, so that a seek comes before the first fetch.
  consumer.run({ autoCommit: false, eachMessage })
  return { consumer, inbox, groupId, topic }
}

await obey({
  async open(name, transactionalId, timeout) {
    producers[name] = kafka.producer({
      transactionalId,
      transactionTimeout: Number(timeout),
      idempotent: true,
      maxInFlightRequests: 1,
      createPartitioner: Partitioners.DefaultPartitioner
    })
    await producers[name].connect()
    // The first transaction gets the epoch.
    await this.begin(name)
  },
  async join(name, id, timeout, group, _protocol, topic) {
    await this.open(name, id, timeout)
    member = await consume(group, topic, false)
  },
  async begin(name) {
    if (!transactions[name]?.isActive()) transactions[name] = await producers[name].transaction()
  },
  async send(name, topic, partition, value) {
    const messages = [{ partition: Number(partition), value }]
    return (await transactions[name].send({ topic, messages })).map(sent => sent.baseOffset)
  },
  async offsets(name) {
    const partitions = member.inbox.lastOfEachPartition()
      .map(({ partition, offset }) => ({ partition, offset: `${Number(offset) + 1}` }))
    const topics = [{ topic: member.topic, partitions }]
    await transactions[name].sendOffsets({ consumerGroupId: member.groupId, topics })
  },
  commit: name => transactions[name].commit(),
  abort: name => transactions[name].abort(),
  poll: () => member.inbox.poll(),
  async read(topic, isolation, offset) {
    const reader = await consume(crypto.randomUUID(), topic, isolation === 'read_uncommitted')
    reader.consumer.seek({ topic, partition: 0, offset })
    return reader.inbox.untilEnd().finally(() => reader.consumer.disconnect())
  }
})

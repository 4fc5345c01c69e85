// The puppet of @platformatic/kafka.

import { Consumer, Producer } from '@platformatic/kafka'
import { brokers, Inbox, obey, session } from './puppet.js'

const common = { clientId: 'puppet', bootstrapBrokers: brokers, retries: 40, retryDelay: 250 }
const producers = {}
const transactions = {}
let member

async function consume(settings, start) {
  const consumer = new Consumer({ ...common, maxWaitTime: 100, ...settings })
  const inbox = new Inbox()
  const stream = await consumer.consume({ autocommit: false, ...start })
  stream.on('data', message => inbox.records.push(message))
  for (const source of [stream, consumer]) source.on('error', error => { inbox.error = error })
  return { consumer, inbox }
}

await obey({
  async open(name, transactionalId, timeout) {
    producers[name] = new Producer({
      ...common,
      transactionalId,
      timeout: Number(timeout),
      idempotent: true,
      // By default it claims to be producer 0, and is fenced if its transactional id is known.
      producerId: -1n,
      producerEpoch: -1
    })
    // The first transaction gets the epoch.
    transactions[name] = await producers[name].beginTransaction()
  },
  async join(name, id, timeout, groupId, _protocol, topic) {
    await this.open(name, id, timeout)
    const start = { topics: [topic], mode: 'committed', fallbackMode: 'earliest' }
    member = await consume({ groupId, ...session }, start)
  },
  async begin(name) {
    if (transactions[name].completed) transactions[name] = await producers[name].beginTransaction()
  },
  async send(name, topic, partition, value) {
    const messages = [{ topic, partition: Number(partition), value: Buffer.from(value) }]
    return (await transactions[name].send({ messages })).offsets.map(sent => sent.offset)
  },
  async offsets(name) {
    await transactions[name].addConsumer(member.consumer)
    for (const last of member.inbox.lastOfEachPartition()) await transactions[name].addOffset(last)
  },
  commit: name => transactions[name].commit(),
  abort: name => transactions[name].abort(),
  poll: () => member.inbox.poll(),
  async read(topic, isolation, offset) {
    const isolationLevel = Number(isolation === 'read_committed')
    const offsets = [{ topic, partition: 0, offset: BigInt(offset) }]
    const start = { topics: [topic], mode: 'manual', offsets }
    const reader = await consume({ groupId: crypto.randomUUID(), isolationLevel }, start)
    return reader.inbox.untilEnd().finally(() => reader.consumer.close(true))
  }
})

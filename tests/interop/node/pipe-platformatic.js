// The pipe of @platformatic/kafka.

import { Consumer, MessagesStreamModes, Producer } from '@platformatic/kafka'
import { batches, main, show } from './pipe.js'

function options({ bootstrap, tls, mechanism, username, password, token }) {
  const sasl = token ? { mechanism, token } : { mechanism, username, password }
  // Without this it sends no server name, which a listener with one port needs.
  const tlsServerName = !/^[\d.]+:/.test(bootstrap)
  return { clientId: 'interop', bootstrapBrokers: [bootstrap], tls, tlsServerName, ...(mechanism && { sasl }) }
}

async function produce(login, topic) {
  // Without a number of retries, an idempotent producer tries for ever and reports nothing.
  const producer = new Producer({ ...options(login), idempotent: true, retries: 3 })
  for await (const records of batches()) await producer.send({ messages: records.map(record => ({ topic, ...record })) })
  await producer.close()
}

async function consume(login, topic, groupId, count) {
  const consumer = new Consumer({ ...options(login), groupId, maxWaitTime: 500 })
  const start = { mode: MessagesStreamModes.COMMITTED, fallbackMode: MessagesStreamModes.EARLIEST }
  const stream = await consumer.consume({ topics: [topic], ...start, autocommit: false })
  const newest = new Map()
  for await (const message of stream) {
    show(message)
    newest.set(message.partition, message)
    if (--count > 0) continue
    for (const last of newest.values()) await last.commit()
    break
  }
  await consumer.close(true)
}

await main({ produce, consume })

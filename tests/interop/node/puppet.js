// What the puppets of both Node.js clients share. ../README.md has the commands.

import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'

export const brokers = process.argv[2].split(',')
export const session = { sessionTimeout: 3000, heartbeatInterval: 300 }

export function show({ partition, offset, value }) {
  return `${partition}:${offset}:${value}`
}

// Both clients push records to the application. They wait here until they are polled.
export class Inbox {
  records = []
  polled = []
  error = null

  async poll() {
    if (this.error) throw this.error
    if (this.records.length === 0) await setTimeout(50)
    this.polled = this.records.splice(0, 5)
    return this.polled.map(show)
  }

  async untilEnd() {
    const shown = []
    while (!shown.at(-1)?.endsWith(':end')) shown.push(...await this.poll())
    return shown
  }

  lastOfEachPartition() {
    return [...new Map(this.polled.map(record => [record.partition, record])).values()]
  }
}

function reasons(error) {
  const causes = [error.cause, ...error.errors ?? []].filter(Boolean)
  return [error.type ?? error.apiId, error.message, ...causes.flatMap(reasons)]
}

export async function obey(commands) {
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(' ')
    try {
      const answer = await commands[command](...words)
      console.log('ok', Array.isArray(answer) ? answer.join(' ') : '')
    } catch (error) {
      console.log('error', JSON.stringify([...new Set(reasons(error))].join(' ')))
    }
  }
  process.exit()
}

// What the pipes of the Node.js clients share, for ../security. ../README.md says what a pipe does.

import { readFileSync } from 'node:fs'
import { inspect } from 'node:util'

// Reads a properties file of Kafka's Java client.
function readLogin(file) {
  const pairs = (text, pattern) => Object.fromEntries([...text.matchAll(pattern)].map(found => found.slice(1)))
  const read = path => path && readFileSync(path, 'utf8')
  const properties = pairs(read(file), /^(.*?)=(.*)$/gm)
  const keystore = read(properties['ssl.keystore.location'])
  const ca = read(properties['ssl.truststore.location'])
  return {
    bootstrap: properties['bootstrap.servers'],
    tls: ca && { ca, cert: keystore, key: keystore },
    mechanism: properties['sasl.mechanism'],
    token: read(properties['sasl.oauthbearer.token.endpoint.url']?.replace('file:', '')),
    ...pairs(properties['sasl.jaas.config'] ?? '', /(username|password)="([^"]*)"/g)
  }
}

// Yields the lines of standard input as lists of records, since these clients leave batching to the
// application.
export async function* batches() {
  let rest = ''
  for await (const chunk of process.stdin) {
    const lines = (rest + chunk).split('\n')
    rest = lines.pop()
    const parts = lines.map(line => line.split('\t').map(part => Buffer.from(part)))
    if (parts.length) yield parts.map(([key, value]) => ({ key, value }))
  }
}

export function show({ partition, offset, key, value }) {
  console.log(`${partition}\t${offset}\t${key}\t${value}`)
}

export async function main(actions) {
  const [action, file, topic, group, count] = process.argv.slice(2)
  try {
    await actions[action](readLogin(file), topic, group, Number(count))
  } catch (error) {
    // The broker's error may lie several causes deep.
    console.error(inspect(error, { depth: 8 }))
    process.exit(1)
  }
  // An exit would drop the lines that still wait for a full pipe.
  process.stdout.write('', () => process.exit(0))
}

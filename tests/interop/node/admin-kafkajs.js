// The admin program of kafkajs, for ../moves. ../README.md has its commands.
//   node admin-kafkajs.js HOST:PORT COMMAND TOPIC [ARGUMENT]...

import kafkajs from 'kafkajs'

const { Kafka, logLevel } = kafkajs
const [bootstrap, command, topic, ...rest] = process.argv.slice(2)
const admin = new Kafka({ brokers: [bootstrap], logLevel: logLevel.ERROR }).admin()
const timeout = 25_000

const commands = {
  reassign: replicas =>
    admin.alterPartitionReassignments({ topics: [{ topic, partitionAssignment: [{ partition: 0, replicas }] }], timeout }),

  async list() {
    const { topics } = await admin.listPartitionReassignments({ topics: [{ topic, partitions: [0] }], timeout })
    const moves = topics.flatMap(({ partitions }) => partitions)
    console.log(JSON.stringify(moves.map(move => [move.replicas, move.addingReplicas, move.removingReplicas])))
  },

  async create(lists) {
    const replicaAssignment = lists.map((replicas, partition) => ({ partition, replicas }))
    const isNew = await admin.createTopics({ topics: [{ topic, replicaAssignment }], waitForLeaders: false, timeout })
    if (!isNew) throw new Error('the topic exists already')
  },

  grow: (count, assignments) => admin.createPartitions({ topicPartitions: [{ topic, count, assignments }], timeout })
}

await admin.connect()
try {
  await commands[command](...rest.map(argument => JSON.parse(argument)))
} catch (error) {
  // The errors of single partitions are wrapped in one for the request.
  for (const { type, message } of error.errors ?? [error]) console.error(type, message)
  process.exitCode = 1
}
await admin.disconnect()

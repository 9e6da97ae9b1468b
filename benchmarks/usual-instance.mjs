/**
 * One application instance of the `usual` benchmark. It schedules tasks with 1 KB payloads and runs a handler that
 * waits 5 ms. This file is JavaScript because type stripping would add to the measured memory.
 */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'

const { name, library, entry, url, schedulers, sql, isClient } = JSON.parse(process.argv[2])
const PAYLOAD_BYTES = 1000
const HANDLER_MS = 5
/** Every library may run this many handlers at a time. */
const CONCURRENCY = 500
const RSS_SAMPLE_MS = 100
/** The warm-up and the measurement each need a queue that has no worker yet. */
const BACKLOG_QUEUES = ['warm-up-backlog', 'backlog']
const BACKLOG_BATCH_SIZE = 500

/** The epoch time with fractions of a millisecond, which is comparable between the instances. */
const now = () => performance.timeOrigin + performance.now()

let finished = 0
let lastFinishedAt = 0
/** The delays from the call to the start of the handler since the previous report, in ms. */
const startDelays = []
async function work({ calledAt }) {
  startDelays.push(now() - calledAt)
  await sleep(HANDLER_MS)
  finished++
  lastFinishedAt = Date.now()
}

const LIBRARIES = {
  async carillon() {
    const { createClient, createNode } = await import(entry)
    const options = { store: url, concurrency: CONCURRENCY, handlers: { work: run => work(run.payload) } }
    const node = await (isClient
      ? createClient(options)
      : createNode({
          ...options,
          listen: 'database',
          ...(sql && { sql }),
          ...(schedulers && { mesh: { schedulers } }),
        }))
    return {
      schedule: (payload, key) => node.schedule({ name: 'work', payload, ...(key && { key }) }),
      scheduleMany: (payloads, queue = 'work') =>
        node.schedule(payloads.map(payload => ({ name: queue, payload }))),
      serve: queue => node.handle(queue, run => work(run.payload)),
    }
  },

  /** The `exclusive` policy allows one unfinished job per key. Jobs without a key need a queue without that policy. */
  async 'pg-boss'() {
    const { PgBoss } = await import('pg-boss')
    const boss = new PgBoss({ connectionString: url })
    boss.on('error', error => console.error(error.message))
    await boss.start()
    await boss.createQueue('plain', { partition: true })
    await boss.createQueue('keyed', { partition: true, policy: 'exclusive' })
    const options = { batchSize: CONCURRENCY, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 }
    for (const queue of BACKLOG_QUEUES) await boss.createQueue(queue, { partition: true })
    const serve = queue => boss.work(queue, options, jobs => Promise.all(jobs.map(job => work(job.data))))
    for (const queue of ['plain', 'keyed']) await serve(queue)
    return {
      serve,
      schedule: (payload, key) =>
        key === undefined ? boss.send('plain', payload) : boss.send('keyed', payload, { singletonKey: key }),
      scheduleMany: (payloads, queue = 'plain') =>
        boss.insert(
          queue,
          payloads.map(data => ({ data })),
        ),
    }
  },

  /** Uses the local queue and batched completions, as https://worker.graphile.org/docs/performance advises. */
  async 'graphile-worker'() {
    const { Logger, makeWorkerUtils, run } = await import('graphile-worker')
    const worker = {
      connectionString: url,
      concurrentJobs: CONCURRENCY,
      localQueue: { size: CONCURRENCY + 1, refetchDelay: { durationMs: 10 } },
      completeJobBatchDelay: 0,
      failJobBatchDelay: 0,
      logger: new Logger(() => (level, line) => level === 'error' && console.error(line)),
    }
    const serve = queue => run({ preset: { worker }, noHandleSignals: true, taskList: { [queue]: work } })
    await serve('work')
    const jobs = await makeWorkerUtils({ preset: { worker } })
    return {
      schedule: (payload, key) => jobs.addJob('work', payload, key === undefined ? {} : { jobKey: key }),
      scheduleMany: (payloads, identifier = 'work') =>
        jobs.addJobs(payloads.map(payload => ({ identifier, payload }))),
      serve,
    }
  },
}

// A real application also uses its database directly, so it loads the driver in its own thread.
await import('pg')
const scheduler = await LIBRARIES[library]()

// Payloads are slices of random text. The text is larger than any window that a compressor searches for repetitions.
const randomText = randomBytes(768 * 1024).toString('base64')
let created = 0
function nextPayload() {
  const from = (++created * PAYLOAD_BYTES) % (randomText.length - PAYLOAD_BYTES)
  return { calledAt: now(), text: randomText.slice(from, from + PAYLOAD_BYTES) }
}
const scheduleOne = hasKey => scheduler.schedule(nextPayload(), hasKey ? `${name}-${created}` : undefined)

async function repeatFor(ms, callers, call) {
  const until = performance.now() + ms
  await Promise.all(
    Array.from({ length: callers }, async () => {
      while (performance.now() < until) await call()
    }),
  )
}

const unservedQueues = [...BACKLOG_QUEUES]

const WORKLOADS = {
  /** Calls arrive at random times, whether or not earlier calls have returned. Every second call has a key. */
  async steady({ ms, perSec }, latencies) {
    const calls = []
    const from = performance.now()
    for (let at = 0; at < ms; at += (-1000 / perSec) * Math.log(1 - Math.random())) {
      const waitMs = from + at - performance.now()
      if (waitMs > 0) await sleep(waitMs)
      const calledAt = performance.now()
      calls.push(scheduleOne(calls.length % 2 === 0).then(() => latencies.push(performance.now() - calledAt)))
    }
    await Promise.all(calls)
  },
  callers: ({ ms, callers, hasKey }) => repeatFor(ms, callers, () => scheduleOne(hasKey)),
  batches: ({ ms, size }) =>
    repeatFor(ms, 1, () => scheduler.scheduleMany(Array.from({ length: size }, nextPayload))),
  async store({ count }) {
    for (let stored = 0; stored < count; stored += BACKLOG_BATCH_SIZE)
      await scheduler.scheduleMany(Array.from({ length: BACKLOG_BATCH_SIZE }, nextPayload), unservedQueues[0])
  },
  backlog: () => scheduler.serve(unservedQueues.shift()),
}

let rssBytesMax = 0
setInterval(() => {
  rssBytesMax = Math.max(rssBytesMax, process.memoryUsage.rss())
}, RSS_SAMPLE_MS)

process.on('message', async ({ workload }) => {
  const latencies = []
  if (workload !== undefined) {
    rssBytesMax = 0
    await WORKLOADS[workload.kind](workload, latencies)
  }
  const { user, system } = process.cpuUsage()
  process.send({
    created,
    finished,
    lastFinishedAt,
    latencies,
    startDelays: startDelays.splice(0),
    rssBytesMax,
    cpuUs: user + system,
  })
})
process.once('disconnect', () => process.exit(1))
process.send({})

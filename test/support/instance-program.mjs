/**
 * An application instance that schedules and runs ten tasks per second (instances.ts). It uses Carillon, a job queue
 * with default settings, or only the driver. It is JavaScript because type stripping would add to the measured memory.
 *
 * Every second call specifies a task ID. Responses and handler activity are appended to a file, which survives SIGKILL.
 */

import { appendFileSync } from 'node:fs'
import './bundled-threads.ts'

const {
  name,
  library,
  entry,
  url,
  listen,
  schedulers,
  file,
  pendingCallsMax = Infinity,
} = JSON.parse(process.argv[2])
const CALL_MS = 100
const RUN_MS = 50

const note = (kind, task, more = {}) =>
  appendFileSync(file, `${JSON.stringify({ kind, task, by: name, at: Date.now(), ...more })}\n`)

async function work({ task }) {
  note('began', task)
  await new Promise(resolve => setTimeout(resolve, RUN_MS))
  note('ended', task)
}

const LIBRARIES = {
  async carillon() {
    const { createNode } = await import(entry)
    const node = await createNode({
      store: url,
      listen,
      ...(schedulers && { mesh: { schedulers } }),
      handlers: { work: run => work(run.payload) },
    })
    node.closed.catch(() => process.exit(1))
    return {
      schedule: (task, isNamed) =>
        node.schedule({ ...(isNamed ? { id: task } : {}), name: 'work', payload: { task } }),
      members: async () => (await node.ring()).nodes.length,
      close: () => node.close(),
    }
  },

  async 'pg-boss'() {
    const { PgBoss } = await import('pg-boss')
    const boss = new PgBoss(url)
    boss.on('error', error => console.error(error.message))
    await boss.start()
    await boss.createQueue('work')
    // One job for each poll, every 2 s, would not keep up.
    await boss.work('work', { batchSize: 100 }, jobs => Promise.all(jobs.map(({ data }) => work(data))))
    return {
      schedule: (task, isNamed) => boss.send('work', { task }, isNamed ? { singletonKey: task } : {}),
      close: () => boss.stop(),
    }
  },

  async 'graphile-worker'() {
    const { Logger, run } = await import('graphile-worker')
    const runner = await run({
      ...{ connectionString: url, noHandleSignals: true, concurrency: 4, taskList: { work } },
      logger: new Logger(() => (level, line) => level === 'error' && console.error(line)),
    })
    return {
      schedule: (task, isNamed) => runner.addJob('work', { task }, isNamed ? { jobKey: task } : {}),
      close: () => runner.stop(),
    }
  },

  none: async () => ({ close: async () => undefined }),
}

// A real application also uses its database directly, so it loads the driver in its own thread.
if (url.startsWith('redis')) {
  const client = await (await import('redis')).createClient({ url }).connect()
  await client.close()
} else if (url.startsWith('postgres')) {
  const client = new (await import('pg')).default.Client(url)
  await client.connect()
  await client.end()
}
const scheduler = await LIBRARIES[library]()

const calls = new Set()
let count = 0
let timer

function call() {
  const task = `${name}-${++count}`
  const isNamed = count % 2 === 0
  const isFirst = count <= 2
  const from = performance.now()
  const told = more => ({ isNamed, isFirst, ms: performance.now() - from, ...more })
  const answered = scheduler.schedule(task, isNamed).then(
    () => note('taken', task, told()),
    error => note('refused', task, told({ why: `${error.code} ${error.message}` })),
  )
  calls.add(answered)
  return answered.then(() => calls.delete(answered))
}

process.on('message', async order => {
  // Imitate an application that schedules its recurring tasks before it serves requests.
  if (order === 'first') await Promise.all([call(), call()])
  else if (order === 'load') timer ??= setInterval(() => calls.size < pendingCallsMax && call(), CALL_MS)
  else if (order === 'rest') {
    clearInterval(timer)
    timer = undefined
    await Promise.all(calls)
  }
  const members = order === 'members' ? await scheduler.members() : undefined
  process.send({ rssBytes: process.memoryUsage.rss(), members })
})
process.once('SIGTERM', async () => {
  clearInterval(timer)
  // Job queues close their pools even if calls are still pending.
  if (library !== 'carillon') await Promise.all(calls)
  else if (timer !== undefined) for (const _ of [1, 2]) void call()
  await Promise.all([scheduler.close(), ...calls])
  process.exit()
})
process.once('disconnect', () => process.exit(1))
process.send({})

/**
 * The job queues that Carillon is compared with. graphile-worker and pg-boss use PostgreSQL, and fetch and complete
 * jobs in batches, as their docs advise for many short jobs. Agenda uses MongoDB and has no batching.
 */

import { MongoBackend } from '@agendajs/mongo-backend'
import { Agenda, InMemoryNotificationChannel } from 'agenda'
import { Logger, makeWorkerUtils, run } from 'graphile-worker'
import { MongoClient } from 'mongodb'
import pg from 'pg'
import { PgBoss } from 'pg-boss'
import { PAYLOAD } from './measure.ts'
import type { Scheduler } from './throughput.ts'

interface JobQueue {
  readonly name: string
  /** The queue's database, as a key of DATABASES. */
  readonly store: string
  readonly open: (url: string, ran: () => void) => Promise<Scheduler>
  /** Fraction of the usual number of tasks, for slow queues. Default: 1. */
  readonly share?: number
}

/** Stores a backlog through `insert`, before the queue's worker starts. */
type Fill = (insert: (payloads: object[]) => Promise<unknown>) => Promise<void>

export const JOB_QUEUES: readonly JobQueue[] = [
  { name: 'graphile-worker', store: 'postgres', open: graphileWorker },
  { name: 'pg-boss', store: 'postgres', open: pgBoss },
  { name: 'agenda', store: 'mongodb', open: (url, ran) => agenda(url, ran, 'notified'), share: 1 / 80 },
  {
    name: 'agenda-spread',
    store: 'mongodb',
    open: (url, ran) => agenda(url, ran, 'spread'),
    share: 1 / 80,
  },
]

/** Uses the settings of graphile-worker's own benchmark: https://worker.graphile.org/docs/performance */
export async function graphileWorker(
  connectionString: string,
  ran: () => void,
  fill?: Fill,
): Promise<Scheduler> {
  const preset = {
    worker: {
      connectionString,
      concurrentJobs: 24,
      maxPoolSize: 25,
      localQueue: { size: 500, refetchDelay: { durationMs: 10 } },
      completeJobBatchDelay: 0,
      failJobBatchDelay: 0,
      logger: new Logger(() => () => undefined),
    },
  }
  const jobs = await makeWorkerUtils({ preset })
  await jobs.migrate()
  await fill?.(payloads => jobs.addJobs(payloads.map(payload => ({ identifier: 'work', payload }))))
  const worker = await run({ preset, noHandleSignals: true, taskList: { work: async () => ran() } })
  const database = await connected(connectionString)
  const job = { identifier: 'work', payload: PAYLOAD }
  return {
    schedule: () => jobs.addJob('work', PAYLOAD),
    scheduleMany: count => jobs.addJobs(Array.from({ length: count }, () => job)),
    // graphile-worker deletes completed jobs.
    hasCompleted: () => isEmpty(database, 'select 1 from graphile_worker._private_jobs'),
    close: async () => {
      await worker.stop()
      await jobs.release()
      await database.end()
    },
  }
}

/**
 * Fetches batches without pausing while they are full (https://pgboss.io/api/workers). `notify` would lower latency,
 * but is off because PostgreSQL serializes commits that notify. With it, 64 callers get a third of the throughput.
 */
export async function pgBoss(connectionString: string, ran: () => void, fill?: Fill): Promise<Scheduler> {
  const boss = new PgBoss({ connectionString, max: 25 })
  boss.on('error', error => console.error(error))
  await boss.start()
  await boss.createQueue('work', { partition: true })
  await fill?.(payloads =>
    boss.insert(
      'work',
      payloads.map(data => ({ data })),
    ),
  )
  const options = {
    batchSize: 1000,
    localConcurrency: 2,
    burstWhenBatchFull: true,
    pollingIntervalSeconds: 0.5,
  }
  await boss.work('work', options, async jobs => {
    for (const _ of jobs) ran()
  })
  const database = await connected(connectionString)
  return {
    schedule: () => boss.send('work', PAYLOAD),
    scheduleMany: count =>
      boss.insert(
        'work',
        Array.from({ length: count }, () => ({ data: PAYLOAD })),
      ),
    hasCompleted: () =>
      isEmpty(database, `select 1 from pgboss.job where name = 'work' and state < 'completed'`),
    close: async () => {
      await boss.stop()
      await database.end()
    },
  }
}

/**
 * Uses a notification channel and both lock indexes, as the READMEs of agenda and @agendajs/mongo-backend advise.
 * Writes wait for a majority's journal, as Carillon's do.
 *
 * Each notification and poll searches for the jobs of one name, and all those searches contend for the same next job.
 * Under a backlog, the server spends most of its time on write conflicts. The `spread` variant avoids them by using
 * many job names and polling only. Agenda's docs do not suggest this variant.
 */
async function agenda(url: string, ran: () => void, how: 'notified' | 'spread'): Promise<Scheduler> {
  const client = await MongoClient.connect(url, { writeConcern: { w: 'majority', journal: true } })
  const jobs = client.db().collection('agendaJobs')
  await jobs.createIndex({ name: 1, disabled: 1, lockedAt: 1 })
  const queue = new Agenda({
    backend: new MongoBackend({ mongo: client.db() }),
    ...(how === 'notified'
      ? { notificationChannel: new InMemoryNotificationChannel(), processEvery: 100, lockLimit: 200 }
      : { processEvery: 500, defaultLockLimit: 20 }),
    maxConcurrency: 2000,
    defaultConcurrency: 2000,
  })
  let isClosed = false
  // Agenda's job searches continue after `stop`, and fail once the client is closed.
  queue.on('error', error => isClosed || console.error(error))
  const names = how === 'notified' ? 1 : 50
  for (let i = 0; i < names; i++) queue.define(`work-${i}`, async () => ran())
  let made = 0
  await queue.start()
  const schedule = (): Promise<unknown> => queue.now(`work-${made++ % names}`, PAYLOAD)
  return {
    schedule,
    scheduleMany: count => Promise.all(Array.from({ length: count }, schedule)),
    hasCompleted: async () => (await jobs.findOne({ lastFinishedAt: null })) === null,
    close: async () => {
      await queue.stop()
      isClosed = true
      await client.close()
    },
  }
}

async function connected(connectionString: string): Promise<pg.Client> {
  const client = new pg.Client({ connectionString })
  await client.connect()
  return client
}

async function isEmpty(database: pg.Client, query: string): Promise<boolean> {
  const { rowCount } = await database.query(`${query} limit 1`)
  return rowCount === 0
}

/** Sends the same jobs to pg-boss or graphile-worker and to Carillon, with the options that the migration guides give. */

import { readFileSync } from 'node:fs'
import { Logger, makeWorkerUtils, runOnce } from 'graphile-worker'
import { PgBoss } from 'pg-boss'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { createNode, type Run, type TaskOptions } from '../../../src/index.ts'
import { listed } from '../../node/fixture.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { carillon } from '../fake-node.ts'

type Handler = (job: string) => Promise<void>
interface Queue {
  send(job: string): Promise<unknown>
  /** Runs jobs until none is left. */
  work(handler: Handler): Promise<unknown>
}

/** Sends a job with the same key in each state of the first job, and returns the jobs that ran. */
async function jobsRunBy({ send, work }: Queue, firstFails: boolean): Promise<string[]> {
  const ran: string[] = []
  const handler: Handler = async job => {
    if (ran.push(job) > 1) return
    await send('while running')
    if (firstFails) throw new Error('It failed.')
  }
  await send('first')
  await send('while waiting')
  await work(handler)
  await send('afterwards')
  await work(handler)
  return ran
}

async function carillonQueue(options: Partial<TaskOptions>): Promise<Queue> {
  let current: Handler
  const job = (run: Run<string>) => current(run.payload)
  const node = await createNode({ store: 'memory', log: false, concurrency: 1, handlers: { job } })
  onTestFinished(() => node.close())
  await node.pauseQueue('job')
  const open = async () =>
    (await listed(node.tasks())).filter(({ state }) => state !== 'dead' && state !== 'completed')
  return {
    send: payload => node.schedule({ name: 'job', payload, retry: false, ...options }),
    async work(handler) {
      current = handler
      await node.resumeQueue('job')
      await expect.poll(open, { timeout: 10_000 }).toEqual([])
      await node.pauseQueue('job')
    },
  }
}

function expectInGuide(page: string, row: string, mapping: string): void {
  const guide = readFileSync(new URL(`../../../docs/migration/${page}.md`, import.meta.url), 'utf8')
  expect(guide.split('\n').find(line => line.startsWith(`| ${row}`))).toContain(mapping)
}

describe.runIf(hasPostgres).each([false, true])('if the first job fails is %s', firstFails => {
  let server: PostgresServer
  beforeAll(async () => {
    server = await PostgresServer.start()
  })
  afterAll(() => server.stop())

  async function bossQueue(policy: string, options = {}): Promise<Queue & { url: string }> {
    const url = server.database()
    const boss = new PgBoss({ connectionString: url, schedule: false, supervise: false })
    await boss.start()
    onTestFinished(() => boss.stop({ graceful: false }))
    await boss.createQueue('job', { policy, retryLimit: 0 })
    return {
      url,
      send: job => boss.send('job', { job }, { singletonKey: 'k', ...options }),
      async work(handler) {
        for (;;) {
          const [next] = await boss.fetch<{ job: string }>('job')
          if (next === undefined) return
          await handler(next.data.job).then(
            () => boss.complete('job', next.id),
            () => boss.fail('job', next.id),
          )
        }
      },
    }
  }

  test.each([
    ['standard', 'No `key`', {}],
    ['singleton', '`tenant`', { tenant: 'k' }],
    ['exclusive', '`key` and `keyTtl: 0`', { key: 'k', keyTtl: 0 }],
    ['short', "`key` and `debounce: '1ms'`", { key: 'k', debounce: '1ms' }],
    ['stately', "`key` and `debounce: '1ms'`", { key: 'k', debounce: '1ms' }],
    ['key_strict_fifo', '`tenant` and `inOrder: true`', { tenant: 'k', inOrder: true }],
  ] as const)("pg-boss's policy %s maps to %s", async (policy, mapping, options) => {
    expectInGuide('pg-boss', `\`${policy}\``, mapping)
    const theirs = await jobsRunBy(await bossQueue(policy), firstFails)
    const ours = await jobsRunBy(await carillonQueue(options), firstFails)
    // The guide names both differences.
    if ('debounce' in options) expect(ours).toEqual(theirs.with(0, 'while waiting'))
    else if ('inOrder' in options && firstFails) expect([theirs.length, ours.length]).toEqual([1, 4])
    else if ('inOrder' in options) expect(ours).toEqual(theirs)
    // Without `inOrder`, a later run can overtake a prefetched run.
    else expect(ours.toSorted()).toEqual(theirs.toSorted())
  })

  test("pg-boss's singletonSeconds maps to a key that includes the time slot", async () => {
    const singletonSeconds = 86_400
    const theirs = await jobsRunBy(await bossQueue('standard', { singletonSeconds }), firstFails)
    const key = `k:${Math.floor(Date.now() / 1000 / singletonSeconds)}`
    expect(await jobsRunBy(await carillonQueue({ key, keyTtl: '1d' }), firstFails)).toEqual(theirs)
  })

  test('the import keeps all pg-boss jobs that share a singletonKey', async () => {
    const { send, url } = await bossQueue('standard')
    for (const job of ['one', 'two']) await send(job)
    const { out } = await carillon(['import', 'pg-boss', url, '--dry-run', '--json'])
    const { tasks } = JSON.parse(out) as { tasks: Array<{ options: TaskOptions }> }
    expect(new Set(tasks.map(({ options }) => options.id)).size).toBe(2)
  })

  test.each([
    ['replace', "`key` and `debounce: '1ms'`", { key: 'k', debounce: '1ms' }],
    ['preserve_run_at', '`key` and `debounce: { wait, max }`', { key: 'k', debounce: { wait: 1, max: 1 } }],
    ['unsafe_dedupe', '`key` and `keyTtl: 0`', { key: 'k', keyTtl: 0 }],
  ] as const)("graphile-worker's jobKeyMode %s maps to %s", async (jobKeyMode, mapping, options) => {
    expectInGuide('graphile-worker', `\`${jobKeyMode}\``, mapping)
    const settings = { connectionString: server.database(), logger: new Logger(() => () => undefined) }
    const utils = await makeWorkerUtils(settings)
    onTestFinished(() => utils.release())
    await utils.migrate()
    const queue: Queue = {
      send: job => utils.addJob('job', { job }, { jobKey: 'k', jobKeyMode, maxAttempts: 1 }),
      work: handler =>
        runOnce({ ...settings, taskList: { job: payload => handler((payload as { job: string }).job) } }),
    }
    const theirs = await jobsRunBy(queue, firstFails)
    const ours = await jobsRunBy(await carillonQueue(options), firstFails)
    // In that mode, a failed job keeps its key in graphile-worker.
    expect(ours).toEqual(jobKeyMode === 'unsafe_dedupe' && firstFails ? [...theirs, 'afterwards'] : theirs)
  })
})

/** Shows how to test schedules, retries and crashes with Vitest and a virtual clock. */

import type { Node, Run } from 'carillon'
import { createTestMesh } from 'carillon/testing'
import { describe, expect, test } from 'vitest'

const HOUR = 3_600_000

/** The code under test: the application's handlers, and the function that schedules its tasks. */
const handlers = {
  'email.send': async (run: Run<{ to: string }>) => ({ sent: run.payload.to }),
}
async function registerTasks(node: Node<typeof handlers>): Promise<void> {
  await node.schedule([
    { id: 'digest', name: 'email.send', payload: { to: 'd@example.com' }, every: '6h' },
    {
      id: 'monday',
      name: 'email.send',
      payload: { to: 'e@example.com' },
      cron: '0 9 * * 1',
      tz: 'Europe/Paris',
    },
  ])
}

describe('Quick start', () => {
  test('sends a digest every six hours and an email on Mondays', async () => {
    await using mesh = await createTestMesh({ handlers })
    await registerTasks(mesh.node)
    await mesh.advance('1 week')
    expect(mesh.ran({ task: 'digest' })).toHaveLength(28)
    expect(mesh.ran({ task: 'monday' })).toMatchObject([
      { scheduledAt: Date.parse('2026-01-05T08:00:00Z'), lateMs: 0, result: { sent: 'e@example.com' } },
    ])
  })

  test('scheduling the same tasks after a restart creates no duplicates', async () => {
    await using mesh = await createTestMesh({ handlers })
    await registerTasks(mesh.node)
    await mesh.advance('9h')
    mesh.crash(0)
    await registerTasks(await mesh.restart(0))
    await mesh.advance('9h')
    expect(mesh.ran({ task: 'digest' }).map(run => run.at - mesh.now)).toEqual([-12 * HOUR, -6 * HOUR, 0])
  })
})

describe('Schedules and time', () => {
  test('catches up once after missed runs', async () => {
    await using mesh = await createTestMesh({ handlers: { backup: () => 'done' } })
    await mesh.node.schedule({ id: 'nightly', name: 'backup', cron: '0 3 * * *' })
    mesh.crash(0)
    await mesh.advance('3 days')
    await mesh.restart(0)
    await mesh.advance('1 minute')
    expect(mesh.ran('backup')).toMatchObject([{ scheduledAt: Date.parse('2026-01-03T03:00:00Z') }])
  })
})

describe('Retries and timeouts', () => {
  test('an attempt that times out is aborted and retried', async () => {
    await using mesh = await createTestMesh({
      handlers: {
        fetch: async run => {
          if (run.attempt === 1) await mesh.sleep('1h', { signal: run.signal })
          return run.attempt
        },
      },
    })
    const retry = { kind: 'fixed', base: '1m' } as const
    const task = await mesh.node.schedule({ name: 'fetch', timeout: '30s', retry })
    expect(await mesh.until(task.result())).toBe(2)
    expect(mesh.runs.map(run => run.outcome)).toEqual(['aborted', 'completed'])
    expect(mesh.runs[1]?.lateMs).toBe(90_000)
  })
})

describe('Guarantees on a standalone node', () => {
  test('a run interrupted by a crash is retried with the same idempotency key', async () => {
    const payments = new Map<string, number>()
    await using mesh = await createTestMesh({
      handlers: {
        pay: async (run: Run<number>) => {
          payments.set(run.idempotencyKey, run.payload)
          await mesh.sleep('10s')
        },
      },
    })
    await mesh.node.schedule({ name: 'pay', payload: 100, after: '1m' })
    await mesh.advance('65s')
    mesh.crash(0, { powerCut: true })
    await mesh.restart(0)
    await mesh.advance('1m')
    expect(mesh.runs.map(run => run.outcome)).toEqual(['lost', 'completed'])
    expect([...payments.values()]).toEqual([100])
  })
})

describe('The mesh', () => {
  test('another node takes over when the owner of a task crashes', async () => {
    await using mesh = await createTestMesh({ nodes: 3, handlers: { report: () => 'built' } })
    await mesh.nodes[2]?.schedule({ id: 'report', name: 'report', cron: '0 * * * *' })
    await mesh.advance('1h')
    const [first] = mesh.runs
    mesh.crash(first?.node as number)
    await mesh.advance('2h')
    expect(mesh.ran('report').map(run => run.at % HOUR)).toEqual([0, 0, 0])
    expect(mesh.ran({ node: first?.node as number })).toHaveLength(1)
  })
})

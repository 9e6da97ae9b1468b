/**
 * A three-node mesh with realistic dashboard data. The real engine runs for several hours of virtual time and then
 * continues in real time. Unlike in a plain test mesh, the nodes serve the HTTP API.
 */

import type { HttpServer } from '../../src/api/contracts/server.ts'
import type { NodeCalls } from '../../src/http/route.ts'
import { startHttp } from '../../src/http/server.ts'
import type { Handlers, Run, TaskOptions } from '../../src/index.ts'
import { createTestMesh, type TestMesh } from '../../testing/index.ts'

export const SCENE_TOKEN = 'a-token-that-only-this-test-knows'
const HOUR_MS = 3_600_000
const TICK_MS = 100
/** How long ago a node crashed. */
const TROUBLE_MS = 4 * 60_000

export interface Scene {
  readonly mesh: TestMesh<Handlers>
  readonly urls: readonly string[]
  close(): Promise<void>
}

/** Realistic sample handlers, some of which are slow, late or failing. */
function handlers(sleep: (ms: number) => Promise<void>): Handlers {
  return {
    beat: () => 'ok',
    sync: async (run: Run) => {
      run.log('reading changes since the last run')
      await sleep(700 + (run.scheduledAt % 7) * 400)
      run.log('wrote 1,007 rows')
      return { rows: 1007 }
    },
    index: async () => await sleep(90_000),
    report: async (run: Run<{ to: string }>) => {
      run.log(`mailed to ${run.payload.to}`)
      await sleep(4100)
      return { pages: 12 }
    },
    mail: async (run: Run<{ to: string }>) => {
      run.log(`to ${run.payload.to}`)
      await sleep(300)
      if (run.payload.to.endsWith('.invalid'))
        throw Object.assign(new Error(`550 no such user: ${run.payload.to}`), { retryable: false })
      if (run.attempt === 1 && run.scheduledAt % 3 === 0) throw new Error('421 try again later')
      return 'sent'
    },
    order: async (run: Run) => {
      await run.step('reserve', () => ({ items: 2 }))
      return await run.waitFor('approved')
    },
  }
}

const WELL: readonly TaskOptions[] = [
  { id: 'heartbeat', name: 'beat', every: '30s' },
  { id: 'sync.orders', name: 'sync', every: '5m' },
  { id: 'cache.warm', name: 'beat', every: '10m' },
  // Always due in ten minutes, so the restarted run stays the task's latest run.
  { id: 'search.index', name: 'index', every: '20m', anchor: new Date(Date.now() + 600_000) },
  { id: 'report.hourly', name: 'report', cron: '40 * * * *', payload: { to: 'team@example.com' } },
  {
    id: 'report.daily',
    name: 'report',
    cron: '0 9 * * 1-5',
    tz: 'Europe/Paris',
    payload: { to: 'team@example.com' },
    tags: ['finance'],
  },
  { id: 'mail.digest', name: 'mail', every: '15m', payload: { to: 'ann@example.com' } },
  { id: 'backup.nightly', name: 'sync', cron: '30 2 * * *', tz: 'Europe/Paris' },
  { id: 'order-9', name: 'order' },
] as readonly TaskOptions[]

const ILL: readonly TaskOptions[] = [
  { id: 'mail.invoice', name: 'mail', every: '12m', payload: { to: 'bob@example.invalid' } },
  { id: 'invoice-7', name: 'mail', payload: { to: 'eve@example.invalid' } },
  { id: 'thumb-1', name: 'thumbnail' },
] as readonly TaskOptions[]

export async function openScene(kind: 'empty' | 'full' | 'trouble', hours = 1.1): Promise<Scene> {
  const span = kind === 'empty' ? 1000 : hours * HOUR_MS
  let mesh: TestMesh<Handlers>
  mesh = (await createTestMesh({
    nodes: 3,
    startAt: Date.now() - span,
    handlers: handlers(ms => mesh.sleep(ms)),
  })) as unknown as TestMesh<Handlers>
  if (kind !== 'empty') await mesh.node.schedule([...WELL, ...(kind === 'trouble' ? ILL : [])] as never)
  const isInTrouble = kind === 'trouble'
  await mesh.advanceTo(Date.now() - (isInTrouble ? TROUBLE_MS : 0))
  const live = isInTrouble ? await lose(mesh) : [0, 1, 2]
  await mesh.advanceTo(Math.max(mesh.now, Date.now()))
  const servers: HttpServer[] = []
  for (const number of live) {
    const node = mesh.nodes[number] as unknown as NodeCalls
    servers.push(await startHttp(node, { host: '127.0.0.1', port: 0, token: SCENE_TOKEN }))
  }
  let isOver = false
  const going = (async () => {
    while (!isOver) {
      await mesh.advanceTo(Math.max(mesh.now, Date.now()))
      await new Promise(resolve => setTimeout(resolve, TICK_MS))
    }
  })()
  return {
    mesh,
    urls: servers.map(({ url }) => url),
    async close() {
      isOver = true
      await going
      await Promise.all(servers.map(server => server.close()))
      await mesh.close()
    },
  }
}

/** Crashes a node during a run and skews another node's clock. Returns the surviving nodes. */
async function lose(mesh: TestMesh<Handlers>): Promise<number[]> {
  await mesh.node.trigger('search.index')
  await mesh.advance('30s')
  const [run] = mesh.ran({ task: 'search.index', outcome: 'running' })
  if (run === undefined) throw new Error('search.index does not run')
  mesh.crash(run.node)
  const live = [0, 1, 2].filter(number => number !== run.node)
  mesh.skew(live[1] as number, '800ms')
  return live
}

/** Every method of a node works on a scheduler, on a standby and across a handover. */

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text as readText } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import { createNode, type MeshEvent, type Node, type TaskOptions } from '../../../src/index.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { carillon } from '../../cli/fake-node.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

const OBEDIENT = new URL('../../support/obedient.ts', import.meta.url)
const CLUSTER_TERMS = /12D3Koo|replica|\branges?\b|\bslots?\b|voter|data directory/i

interface Instance {
  readonly name: string
  readonly node: Node
  readonly log: string[]
  /** The lifecycle and `member` events. */
  readonly events: string[]
  /** The tasks of the `run` events. */
  readonly ended: string[]
}

let server: PostgresServer
const instances: Instance[] = []

async function start(store: string, name: string, schedulers = 1): Promise<Instance> {
  const [log, events, ended]: [string[], string[], string[]] = [[], [], []]
  const node: Node = await createNode({
    ...{ store, nodeName: name, listen: 'database', mesh: { schedulers }, labels: [name] },
    http: { listen: '127.0.0.1:0', token: `the-token-of-instance-${name}` },
    monitor: { listen: '127.0.0.1:0', token: false },
    log: line => log.push(line),
  })
  const instance = { name, node, log, events, ended }
  instances.push(instance)
  for (const type of ['started', 'stopped', 'drained'] as const) node.on(type, () => events.push(type))
  node.on('member', event => events.push(`${event.name} ${event.role} ${event.state}`))
  node.on('run', ({ run }) => ended.push(run.task))
  node.handle('who', () => name, { broadcast: true })
  node.handle('limited', () => name, { limit: { name: 'one', concurrency: 1 } })
  node.handle('flow', async run => [await run.step('first', () => name), await run.waitFor('go')])
  await node.ready()
  return instance
}

async function closeAll(): Promise<void> {
  await Promise.all(instances.splice(0).map(({ node }) => node.close({ graceMs: 0 })))
}

async function ran({ node }: Instance, task: TaskOptions): Promise<RunView> {
  return node.result((await node.schedule(task)).id)
}

async function membersOf({ node }: Instance): Promise<string[] | undefined> {
  return (await node.status()).mesh?.stores.map(({ name, role, state }) => `${name} ${role} ${state}`).sort()
}

async function api<T>({ node }: Instance, path: string, body?: object, token = node.http?.token): Promise<T> {
  const response = await fetch(`${node.http?.url}/v1/${path}`, {
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    ...(body && { method: 'POST', body: JSON.stringify(body) }),
  })
  if (!response.ok) throw new Error(`${response.status} ${await response.text()}`)
  return (await response.json()) as T
}

async function fetchLease(instance: Instance, handler: string): Promise<string | undefined> {
  const body = { worker: 'python', handlers: [handler], wait: '30s', lease: '5m' }
  return (await api<{ runs: Array<{ lease: string }> }>(instance, 'worker/fetch', body)).runs[0]?.lease
}

async function cli({ node }: Instance, ...argv: string[]): Promise<string> {
  const env = { CARILLON_URL: node.http?.url ?? '', CARILLON_TOKEN: node.http?.token ?? '' }
  const { out, err } = await carillon(argv, { env, nodes: SYSTEM_NODES, sleep, now: Date.now })
  return out + err
}

/** Sums the samples that begin with `prefix` over the instances. */
async function metricSum(prefix: string, of: readonly Instance[]): Promise<number> {
  const texts = await Promise.all(
    of.map(async ({ node }) => (await fetch(`${node.monitor?.url}/metrics`)).text()),
  )
  const samples = texts.flatMap(text => text.split('\n')).filter(line => line.startsWith(prefix))
  return samples.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0)
}

beforeAll(async () => {
  if (hasPostgres) server = await PostgresServer.start()
})
afterAll(() => server?.stop())

describe.skipIf(!hasPostgres)('one scheduler and two standbys', () => {
  let a: Instance
  let b: Instance
  let c: Instance
  let successor: Instance
  let standby: Instance
  let live: Instance[]

  beforeAll(async () => {
    const store = server.database()
    a = await start(store, 'a')
    b = await start(store, 'b')
    c = await start(store, 'c')
    live = [a, b, c]
  })
  afterAll(closeAll)

  function testMethods(role: string, instance: () => Instance): void {
    test('status and metrics describe the instance, and their sums count a run once', async () => {
      const { name, node } = instance()
      const status = await node.status()
      expect(status).toMatchObject({ name, role, ready: true })
      expect(status.mesh?.stores.find(({ store }) => store === status.store)).toMatchObject({
        name,
        role,
        told: { startedAt: status.startedAt },
      })
      const sums = async (): Promise<number[]> => [
        await metricSum('carillon_runs_total', live),
        (await Promise.all(live.map(each => each.node.status()))).reduce(
          (sum, each) => sum + each.counters.completed,
          0,
        ),
      ]
      const before = await sums()
      await ran(instance(), { name: 'who' })
      expect(await sums()).toEqual(before.map(sum => sum + 1))
      expect(await metricSum('carillon_scheduler ', live)).toBe(1)
      expect(await metricSum('carillon_takes_work', live)).toBe(live.length)
      expect(await metricSum('carillon_mesh_stores', live)).toBe(live.length)
    })

    test('labels, broadcasts, run events and watch()', async () => {
      const { name, node } = instance()
      const watched = node.watch({ name: 'who', types: ['run'] })
      const { task, result } = await ran(instance(), { name: 'who', label: name })
      expect(result).toBe(name)
      for await (const event of watched) if (event.type === 'run' && event.task === task) break
      await expect
        .poll(() => live.filter(each => each.ended.includes(task)).map(each => each.name))
        .toEqual([name])
      const results = await Promise.all((await node.broadcast({ name: 'who' })).map(each => each.result()))
      expect(results.sort()).toEqual(live.map(each => each.name))
    })

    test('tokens, addresses, access keys, the dashboard and HTTP workers', async () => {
      const { name, node } = instance()
      const urls = async (): Promise<string[]> =>
        (await api<{ members: Array<{ urls: string[]; self: boolean }> }>(instance(), 'members')).members
          .map(each => `${each.urls[0]} ${each.self}`)
          .sort()
      await expect.poll(urls).toEqual(live.map(each => `${each.node.http?.url} ${each.name === name}`).sort())
      const { key } = await api<{ key: string }>(instance(), 'keys', {
        name: `${name}-${live.length}`,
        role: 'viewer',
      })
      for (const other of live)
        for (const token of [key, node.http?.token]) await api(other, 'caller', undefined, token)
      const dashboard = node.dashboard({ path: '/jobs', authorize: () => 'viewer' })
      expect(await (await dashboard(new Request('http://localhost/jobs/v1/status'))).json()).toMatchObject({
        name,
      })
      const task = await node.schedule({ name: `polled-${name}` })
      await api(instance(), 'worker/end', {
        runs: [{ lease: await fetchLease(instance(), task.name), result: 7 }],
      })
      expect(await task.result()).toBe(7)
    })

    test('limits, freezes, workflows and backups', async () => {
      const { name, node } = instance()
      const limited = await node.withLimit('one', async () => {
        const task = await node.schedule({ name: 'limited' })
        await expect
          .poll(async () => (await node.status()).limits?.find(each => each.name === 'one')?.waiting)
          .toBe(1)
        return task
      })
      await limited.result()
      await node.freeze({ for: '5m' })
      const flow = await node.schedule({ name: 'flow', label: name, guarantee: 'exactly-once' })
      expect(await cli(instance(), 'explain', flow.id)).toContain('frozen')
      expect(await cli(instance(), 'backup', '-')).toContain(flow.id)
      await node.thaw()
      await node.send(flow.id, 'go', 1)
      expect(await flow.result()).toEqual([name, 1])
    })

    test('the CLI names instances, and uses no terms of a replicated mesh', async () => {
      const { name, node } = instance()
      const { task } = await ran(instance(), { name: 'who', label: name })
      const peerId = (await node.ring()).nodes[0]?.node ?? ''
      const outputs = await Promise.all(
        [['status'], ['peers'], ['doctor'], ['explain', task], ['runs', '--name', 'who']].map(argv =>
          cli(instance(), ...argv),
        ),
      )
      const all = outputs.join('\n')
      expect(all).not.toMatch(CLUSTER_TERMS)
      expect(all).not.toContain(peerId.slice(-8))
      expect(all).toContain(`${name} (${role})`)
      expect(all).toMatch(new RegExp(`^${name} +${role} +live .* this instance$`, 'm'))
      expect(all).toMatch(/ok +peers +1 scheduler, \d standbys?, all live/)
    })
  }

  describe('on the scheduler', () => testMethods('scheduler', () => a))
  describe('on a standby', () => testMethods('standby', () => b))

  test.each([
    ['thread', 'a'],
    ['thread', 'c'],
    ['process', 'b'],
  ] as const)('a handler in a %s of %s has a cost, crashes and times out', async (run, host) => {
    const instance = { a, b, c }[host]
    const name = `isolated-${host}`
    const costed: unknown[] = []
    const cost = (payload: unknown): number => Math.sign(costed.push(payload))
    await instance.node.handle(name, OBEDIENT, {
      run,
      concurrency: 1,
      grace: 100,
      limit: { rate: '100/s', cost },
    })
    expect(await ran(instance, { name, payload: { do: 'exit' }, guarantee: 'at-most-once' })).toMatchObject({
      state: 'unknown',
    })
    expect(await ran(instance, { name, payload: { do: 'spin' }, timeout: 200, retry: false })).toMatchObject({
      error: { code: 'TIMEOUT' },
    })
    expect(await ran(instance, { name, payload: { do: 'steps' } })).toMatchObject({ result: 3 })
    expect(costed).toContainEqual({ do: 'steps' })
  })

  test('work in flight continues across a handover, and the standbys stay ready', async () => {
    const release = Promise.withResolvers<void>()
    onTestFinished(() => release.resolve())
    let holding = 0
    const hold = (): Promise<void> => {
      holding++
      return release.promise
    }
    for (const { node } of [b, c]) node.handle('held', hold)
    const held = ['b', 'c'].map(label => ran(b, { name: 'held', label }))
    const permit = b.node.withLimit('one', hold)
    const flow = await b.node.schedule({ name: 'flow', label: 'b' })
    const polled = ran(b, { name: 'polled' })
    const lease = await fetchLease(b, 'polled')
    const watched: MeshEvent[] = []
    const watch = b.node.watch({ types: ['run', 'member'] })
    const watching = Array.fromAsync(watch, event => watched.push(event))
    await expect.poll(() => holding).toBe(3)
    const limited = await b.node.schedule({ name: 'limited' })
    const before = await Promise.all([b, c].map(({ node }) => node.status()))

    const closed = a.node.close({ graceMs: 60_000 })
    live = [b, c]
    let isOver = false
    const probing = live.map(async each => {
      while (!isOver) {
        expect((await fetch(`${each.node.monitor?.url}/readyz`)).status).toBe(200)
        await api(each, 'ready')
        void each.node.status().then(({ ready }) => expect(ready).toBe(true))
        await sleep(100)
      }
    })
    await closed
    const broadcast = await Promise.all(live.map(({ node }) => node.broadcast({ name: 'who' })))
    isOver = true
    await Promise.all(probing)
    expect(broadcast.map(tasks => tasks.length)).toEqual([2, 2])
    const after = await Promise.all(live.map(({ node }) => node.status()))
    expect(after).toMatchObject(before.map(({ instance, startedAt }) => ({ instance, startedAt })))
    // On a busy machine, either standby can win the slot.
    ;[successor, standby] = after[0]?.role === 'scheduler' ? [b, c] : [c, b]
    const { name } = successor
    expect(await membersOf(b)).toEqual([`${standby.name} standby live`, `${name} scheduler live`].sort())
    for (const { events } of live)
      await expect
        .poll(() => events.slice(-3))
        .toEqual(['a scheduler removed', `${name} standby removed`, `${name} scheduler live`])

    // A new scheduler grants no permits in its first 3 seconds.
    await sleep(5000)
    expect(await b.node.runs(limited.id), 'withLimit() still holds the only permit').not.toMatchObject([
      { state: 'completed' },
    ])
    release.resolve()
    await api(b, 'worker/end', { runs: [{ lease }] })
    await b.node.send(flow.id, 'go', 2)
    for (const run of await Promise.all([...held, polled]))
      expect(run).toMatchObject({ state: 'completed', attempt: 1 })
    await Promise.all([permit, limited.result(), flow.result()])
    expect(holding).toBe(3)
    await expect.poll(() => watched.some(event => event.type === 'run' && event.task === flow.id)).toBe(true)
    await watch.return?.()
    await watching
    expect(
      watched.map(({ type }) => type),
      'a handover can drop events',
    ).toContain('gap')
    for (const name of ['isolated-b', 'isolated-c'])
      expect(await ran(b, { name, payload: { do: 'steps' } })).toMatchObject({ result: 3 })
    await expect
      .poll(() => api(b, 'caller', undefined, 'the-token-of-instance-a').catch(String))
      .toContain('401')
  })

  describe('on the new scheduler', () => testMethods('scheduler', () => successor))
  describe('on a standby after the handover', () => testMethods('standby', () => standby))

  test('an alert that a standby has set links to a live instance', async () => {
    const bodies: string[] = []
    const hook = createServer(async (request, response) => {
      bodies.push(await readText(request))
      response.end()
    }).listen(0, '127.0.0.1')
    onTestFinished(() => void hook.close())
    await once(hook, 'listening')
    await standby.node.alerts.set('ops', {
      url: `http://127.0.0.1:${(hook.address() as AddressInfo).port}`,
      on: ['failed'],
    })
    await standby.node.alerts.test('ops')
    await ran(b, { name: 'isolated-b', payload: { do: 'throw', value: 'no paper' }, retry: false })
    await expect
      .poll(() => bodies.find(body => body.includes('no paper')))
      .toContain(successor.node.http?.url)
  })

  test('a drained scheduler hands over, and no instance has logged a problem', async () => {
    expect(await cli(successor, 'drain')).toContain('left the mesh: the other instances run all tasks')
    await successor.node.closed
    expect(await ran(standby, { name: 'who' })).toMatchObject({ result: standby.name })
    await expect(standby.node.drain()).rejects.toMatchObject({ code: 'CONFLICT' })
    const lifecycles = [a, standby, successor].map(({ events }) =>
      events.filter(event => !event.includes(' ')),
    )
    expect(lifecycles).toEqual([['started', 'stopped'], ['started'], ['started', 'drained', 'stopped']])
    expect([a, b, c].flatMap(({ log }) => log)).toEqual([])
  })
})

test.skipIf(!hasPostgres)('two schedulers list a standby once, until it is drained', async () => {
  onTestFinished(closeAll)
  const store = server.database()
  const [a, b, c] = [await start(store, 'a', 2), await start(store, 'b', 2), await start(store, 'c', 2)]
  for (const each of [a, b, c])
    await expect
      .poll(() => membersOf(each))
      .toEqual(['a scheduler live', 'b scheduler live', 'c standby live'])
  await c.node.drain()
  await c.node.closed
  await expect
    .poll(() => a.events.filter(event => event.startsWith('c ')).slice(-2))
    .toEqual(['c standby live', 'c standby removed'])
})

/** Any node accepts any call and forwards it to the owner, which executes it once and in order. */

import { afterEach, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { Task } from '../../../src/api/types.ts'
import { ByteWriter } from '../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import type { WorkerChannelEvents } from '../../../src/ports/worker-channel.ts'
import { listed } from '../../node/fixture.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture } from './fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

async function founded(size = 3): Promise<void> {
  bed = new MeshFixture(size, { routed: true })
  bed.handle('work', (_, node: FixtureNode) => node.number)
  bed.handle('slow', (_, node: FixtureNode) => node.sleep(3000))
  await bed.found()
}

function strangerTo(id: string): FixtureNode {
  return bed.nodes.find(node => node.isUp && node !== bed.ownerOf(id)) as FixtureNode
}

test('a batch is split by range and gets one combined response', async () => {
  await founded()
  const [first] = bed.nodes as [FixtureNode]
  const batch = Array.from({ length: 200 }, (_, i) => ({ id: `t${i}`, name: 'work', at: BEGAN_AT + 60_000 }))
  const tasks = await bed.done(first.api.schedule(batch))
  expect(tasks.map(({ id, status }) => [id, status])).toEqual(batch.map(({ id }) => [id, 'created']))
  expect(tasks.every(({ copies }) => copies >= 2)).toBe(true)
  const again = await bed.done(
    first.api.schedule(batch.map((task, i) => (i % 2 === 0 ? task : { ...task, at: BEGAN_AT + 61_000 }))),
  )
  expect(again.map(({ status }) => status)).toEqual(
    batch.map((_, i) => (i % 2 === 0 ? 'exists' : 'replaced')),
  )
  await bed.advance(65_000)
  expect(bed.entered.map(({ task }) => task).toSorted()).toEqual(batch.map(({ id }) => id).toSorted())
})

test('forwarded calls from one client for one task stay in order', async () => {
  await founded()
  for (let i = 0; i < 40; i++) {
    const id = `order-${i}`
    const { api } = strangerTo(id)
    const calls = [
      api.schedule({ id, name: 'work', after: 60_000 }),
      api.pause(id),
      api.resume(id),
      api.cancel(id),
    ] as const
    const [task, , resumed, cancelled] = await bed.done(Promise.all(calls))
    expect([task.status, resumed, cancelled]).toEqual(['created', true, true])
  }
})

test('calls stay in order while closing owners accept cancels but no new tasks', async () => {
  bed = new MeshFixture(4, { routed: true, replicas: 2 })
  bed.handle('work')
  await bed.found()
  const [{ api }, , ...closing] = bed.nodes as [FixtureNode, ...FixtureNode[]]
  const stopped = closing.map(({ engine }) => engine.stop(0))
  const cancelled = Array.from({ length: 40 }, async (_, i) => {
    const id = `order-${i}`
    const calls = [api.schedule({ id, name: 'work', after: 60_000 }), api.cancel(id)] as const
    return (await Promise.all(calls))[1]
  })
  expect(await bed.done(Promise.all(cancelled), 20_000)).toEqual(cancelled.map(() => true))
  await bed.done(Promise.all(stopped))
  for (const node of closing) node.isUp = false
})

test('result() works on a node that neither owns nor runs the task', async () => {
  await founded()
  const { api } = strangerTo('t')
  const owner = bed.ownerOf('t')
  const task: Task = await bed.done(api.schedule({ id: 't', name: 'work', after: 1000 }))
  expect(await bed.done(task.result())).toBe(owner.number)
})

test('a pending result() survives a crash of the owner', async () => {
  await founded()
  const owner = bed.ownerOf('t')
  const { api } = strangerTo('t')
  const task = await bed.done(
    api.schedule({ id: 't', name: 'slow', after: 100, retry: { max: 3, base: 100 } }),
  )
  const result = task.result().then(() => 'ended')
  await bed.advance(1000)
  owner.crash()
  expect(await bed.done(result, 30_000)).toBe('ended')
  expect(new Set(bed.entered.map(({ node }) => node)).size).toBe(2)
})

test('a call to a crashed owner is resent to the next owner and executed once', async () => {
  await founded()
  const owner = bed.ownerOf('t')
  const { api } = strangerTo('t')
  const call = api.schedule({ id: 't', name: 'work', after: 5000 })
  await bed.clock.advanceBy(1)
  owner.crash()
  expect((await bed.done(call, 15_000)).status).toMatch(/created|exists/)
  await bed.settled()
  await bed.advance(10_000)
  expect(bed.entered.filter(({ task }) => task === 't')).toHaveLength(1)
})

test('an isolated node rejects a call by its deadline', async () => {
  await founded()
  const lonely = strangerTo('t')
  bed.isolate(lonely)
  await bed.advance(3000)
  const began = bed.now
  const call = bed.done(lonely.api.schedule({ id: 't', name: 'work', after: 60_000 }), 30_000)
  await expect(call).rejects.toMatchObject({ code: expect.stringMatching(/NOT_DURABLE|NOT_OWNER/) })
  expect(bed.now - began).toBeLessThan(16_000)
})

test('an aborted result() leaves no pending call', async () => {
  await founded()
  const { api, engine } = strangerTo('t')
  const task = await bed.done(api.schedule({ id: 't', name: 'work', after: 600_000 }))
  const signal = new AbortController()
  const result = task.result({ signal: signal.signal })
  result.catch(() => undefined)
  await bed.advance(100)
  expect(engine.mesh?.forwarder.pending).toBe(1)
  signal.abort()
  await expect(bed.done(result)).rejects.toThrow()
  await bed.advance(100)
  expect(engine.mesh?.forwarder.pending).toBe(0)
})

test('every node lists each task of the mesh once across pages', async () => {
  await founded()
  const ids = Array.from({ length: 2500 }, (_, i) => `list-${String(i).padStart(4, '0')}`)
  const [first] = bed.nodes as [FixtureNode]
  await bed.done(first.api.schedule(ids.map(id => ({ id, name: 'work', after: 60_000 }))))
  for (const { api } of bed.nodes) {
    const seen: string[] = []
    const all = (async () => {
      for await (const { id } of api.tasks()) seen.push(id)
    })()
    await bed.done(all)
    expect(seen.toSorted()).toEqual(ids)
  }
})

test('runs and logs can be read through a non-owner', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work', run => run.log('said'))
  await bed.found()
  const { api } = strangerTo('t')
  await bed.done(api.schedule({ id: 't', name: 'work', after: 10 }))
  await bed.advance(1000)
  expect(await bed.done(api.runs('t'))).toMatchObject([{ state: 'completed' }])
  expect(await bed.done(api.logs('t'))).toMatchObject([{ line: 'said' }])
})

test('runs are forwarded to the node with the handler, and results reach the caller', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('rare', (run, node) => `${run.taskId} at ${node.number}`, [2])
  await bed.found()
  const tasks = await bed.done(
    (bed.nodes[0] as FixtureNode).api.schedule(
      Array.from({ length: 30 }, (_, i) => ({ id: `rare-${i}`, name: 'rare', after: 100 + i })),
    ),
  )
  const results = await bed.done(Promise.all(tasks.map(task => task.result())))
  expect(results).toEqual(tasks.map(({ id }) => `${id} at 2`))
  expect(bed.entered.map(({ node }) => node)).toEqual(tasks.map(() => 2))
  for (const { attempt } of bed.entered) expect(attempt).toBe(1)
})

test('a forwarded run records its worker when the executing node has several', async () => {
  bed = new MeshFixture(3, { routed: true })
  const workers = new Map<string, string>()
  const carriedBy =
    (worker: string) =>
    async (run: Run, node: FixtureNode): Promise<void> => {
      workers.set(run.taskId, worker)
      await node.sleep(2000)
    }
  bed.handle('rare', carriedBy('w2'), [2])
  await bed.found()
  const [{ api }, , far] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  const another = carriedBy('another')
  far.addWorker('another', { rare: run => another(run, far) })
  const ids = Array.from({ length: 30 }, (_, i) => `rare-${i}`)
  await bed.done(api.schedule(ids.map(id => ({ id, name: 'rare', after: 100 }))))
  await bed.advance(1000)
  expect(new Set(workers.values())).toEqual(new Set(['w2', 'another']))
  const expected = ids.toSorted().map(id => [id, far.host.name, workers.get(id)])
  const running = await bed.done(listed(api.tasks({ state: 'running' })))
  expect(running.map(({ id, open: [run] }) => [id, run?.node, run?.worker]).sort()).toEqual(expected)
  await bed.advance(5000)
  const ended = await bed.done(listed(api.runs({})))
  expect(ended.map(({ task, node, worker }) => [task, node, worker]).sort()).toEqual(expected)
  const { attempts } = await bed.done(api.explain('rare-0'))
  expect(attempts).toMatchObject([{ node: far.host.name, worker: workers.get('rare-0') }])
})

test('the owner retries a run whose remote worker crashes', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('rare', (_, node) => node.sleep(2000), [1, 2])
  await bed.found()
  const [first, , third] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  const mine = Array.from({ length: 60 }, (_, i) => `rare-${i}`).filter(id => bed.ownerOf(id) === first)
  expect(mine.length).toBeGreaterThan(5)
  await bed.done(first.api.schedule(mine.map(id => ({ id, name: 'rare', after: 100 }))))
  await bed.advance(1000)
  expect(bed.entered.map(({ task }) => task).toSorted()).toEqual(mine.toSorted())
  const lost = bed.entered.filter(({ node }) => node === 2).map(({ task }) => task)
  expect(lost.length).toBeGreaterThan(0)
  third.crash()
  // The runs restart one at a time, because any of them may have caused the crash.
  await bed.advance(60_000)
  for (const id of mine) {
    const [run] = await bed.done(first.api.runs(id))
    expect(run).toMatchObject({ state: 'completed', attempt: lost.includes(id) ? 2 : 1 })
  }
})

test('status reports a handler that no node has', async () => {
  await founded()
  const { api } = strangerTo('t')
  await bed.done(api.schedule({ id: 't', name: 'nobody', after: 10 }))
  await bed.advance(1000)
  const owner = bed.ownerOf('t')
  expect((await bed.done(owner.api.status())).withoutWorker).toMatchObject([{ name: 'nobody', waiting: 1 }])
})

test('a call that does not target a task is handled locally, even with an id field', async () => {
  await founded()
  const { engine } = bed.nodes[0] as FixtureNode
  const answers: string[] = []
  const sessions: WorkerChannelEvents[] = []
  const channel = {
    start: (events: WorkerChannelEvents) => sessions.push(events),
    send: (bytes: Uint8Array) => answers.push(Buffer.from(bytes).toString('latin1')),
    close: () => undefined,
  }
  engine.attach(channel, { remote: true })
  for (const request of [
    { method: 'status', id: 7 },
    { method: 'nonsense', id: [] },
  ]) {
    const out = new ByteWriter()
    out.u8(MESSAGE.call)
    out.varuint(1)
    out.utf8(JSON.stringify(request))
    sessions[0]?.frame(out.take())
  }
  await bed.advance(100)
  expect(answers.join()).toContain('"status":{')
  expect(answers.join()).toContain('does not support the method')
})

test('nodes compare their clocks', async () => {
  await founded()
  await bed.advance(100)
  for (const { api } of bed.nodes) {
    const { mesh } = await bed.done(api.status())
    for (const { skewMs } of mesh?.stores ?? []) expect(Math.abs(skewMs ?? Number.NaN)).toBeLessThanOrEqual(5)
  }
})

import { beforeAll, describe, expect, test, vi } from 'vitest'
import { INJECTED_FAILURE, InstanceProcess } from '../../../sim/instances/instance-process.ts'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { InFlightAttempts } from '../../../src/engine/dispatch/in-flight-attempts.ts'
import { Candidacy } from '../../../src/engine/instance/candidacy.ts'
import { EpochHolder } from '../../../src/protocols/consensus/epoch-holder.ts'
import { loadModules, type Member, onSharedDatabase, type SharedDatabase } from './shared-database.ts'

beforeAll(loadModules)

const TWO_SCHEDULERS = { schedulers: 2 }
/** Enough tasks to cover all ranges. */
const IDS = Array.from({ length: 16 }, (_, i) => `task-${i}`)

/** Starts a process whose runs last until `finish` is called. */
async function startBlockedRuns(db: SharedDatabase, start: (options: object) => Promise<Member>) {
  const { promise, resolve } = Promise.withResolvers<void>()
  const worker = await start({ handlers: { blocked: () => promise } })
  const runs = await worker.call(api =>
    api.schedule(IDS.map(id => ({ id, name: 'blocked', guarantee: 'at-most-once' }))),
  )
  await db.sleep(3000)
  expect(runs).toHaveLength(IDS.length)
  return { worker, finish: () => worker.call(async () => resolve()) }
}

function statesOfRuns(node: Member): Promise<string[]> {
  return node.call(async api => (await Array.fromAsync(api.runs({ since: 0 }))).map(({ state }) => state))
}

test.each([0, 2500])('the runs of a failed engine continue if its process reconnects after %i ms', stallMs =>
  onSharedDatabase(async db => {
    const other = await db.node(TWO_SCHEDULERS)
    const { worker, finish } = await startBlockedRuns(db, options =>
      db.node({ ...TWO_SCHEDULERS, ...options }),
    )
    const { host } = worker
    const { engine } = host.instance
    const held = vi.spyOn(host.instance.peers, 'open').mockReturnValue(undefined)
    const noEngine = vi.spyOn(Candidacy.prototype, 'consider').mockReturnValue()
    await host.process.run(async () => engine.failed(INJECTED_FAILURE))
    await db.sleep(stallMs)
    held.mockRestore()
    noEngine.mockRestore()
    await db.sleep(30_000)
    await finish()
    await db.sleep(3000)
    expect(await statesOfRuns(other)).toEqual(IDS.map(() => 'completed'))
  }),
)

describe('a process that exits after its last runs', () => {
  const close = (worker: Member) => worker.host.close(60_000)
  const drain = async (worker: Member) => {
    await worker.call(api => (api as LocalNode).drain().then(() => api.closed))
    worker.host.exit()
  }

  test.each([
    ['a client closes', 0, close],
    ['a standby drains', 2, drain],
  ])('loses no outcome if %s while another scheduler than its gateway changes', (_, schedulers, leave) =>
    onSharedDatabase(async db => {
      const nodes = [await db.node(TWO_SCHEDULERS), await db.node(TWO_SCHEDULERS)]
      const { worker, finish } = await startBlockedRuns(db, options => db.node({ schedulers, ...options }))
      const { gateway } = worker.host.instance.state
      const gatewayName = worker.host.instance.peers.states.get(gateway).name
      const [stayer, leaver] = nodes[0].host.name === gatewayName ? nodes : nodes.toReversed()
      const successor = await db.node(TWO_SCHEDULERS)
      await db.sleep(3000)
      const { engine } = leaver.host.instance
      const closed = leaver.host.close(60_000)

      while (engine.state !== 'closing' && engine.state !== 'stopped') await db.sleep(0.5)
      // The successor is slow to start, and even slower to acquire its epochs.
      const noEpochs = vi.spyOn(EpochHolder.prototype, 'flush').mockReturnValue()
      successor.host.process.stop(true)
      await finish()
      await Promise.all([
        closed,
        leave(worker),
        db.sleep(2500).then(() => successor.host.process.stop(false)),
        db.sleep(6000).then(() => noEpochs.mockRestore()),
      ])
      await db.sleep(20_000)
      expect(await statesOfRuns(stayer)).toEqual(IDS.map(() => 'completed'))
    }),
  )

  test('closes within milliseconds if no scheduler changes', () =>
    onSharedDatabase(async db => {
      const [node] = [await db.node(TWO_SCHEDULERS), await db.node(TWO_SCHEDULERS)]
      const { worker, finish } = await startBlockedRuns(db, options => db.client(options))
      await finish()
      const from = db.history.now
      await close(worker)
      expect(db.history.now - from).toBeLessThan(100)
      await db.sleep(1000)
      expect(await statesOfRuns(node)).toEqual(IDS.map(() => 'completed'))
    }))
})

describe.each(['once', 'skip'])('with the misfire policy "%s"', misfire => {
  /** Returns the occurrences of a task that recurs every second, and a function that starts a client with its handler. */
  async function recurring(db: SharedDatabase, node: Member) {
    const occurrences: number[] = []
    const tick = ({ scheduledAt }: Run): void => void occurrences.push(scheduledAt)
    const startWorker = () => db.client({ handlers: { tick } })
    const worker = await startWorker()
    await node.schedule({ id: 'tick', name: 'tick', every: '1s', misfire })
    await db.sleep(5000)
    return { occurrences, worker, startWorker }
  }

  test('a deploy does not run the occurrences for which the handler was missing', () =>
    onSharedDatabase(async db => {
      const [node] = [await db.node(), await db.node()]
      const { occurrences, worker, startWorker } = await recurring(db, node)
      await worker.host.close(1000)
      const from = db.history.clock.now()
      await db.sleep(3500)
      const until = db.history.clock.now() - 1000
      await node.host.close(60_000)
      await startWorker()
      await db.sleep(5000)
      const late = occurrences.filter(at => at > from && at < until)
      expect(late).toHaveLength(misfire === 'once' ? 1 : 0)
      expect(occurrences.at(-1)).toBeGreaterThan(db.history.clock.now() - 2000)
    }))

  test('a slow handover skips no occurrence', () =>
    onSharedDatabase(async db => {
      const [node, successor] = [await db.node(), await db.node()]
      const { occurrences } = await recurring(db, node)
      const { engine } = node.host.instance
      const closed = node.host.close(60_000)
      while (engine.state === 'running') await db.sleep(0.5)
      successor.host.process.stop(true)
      await Promise.all([closed, db.sleep(7000)])
      successor.host.process.stop(false)
      await db.sleep(5000)
      expect(occurrences.length).toBeGreaterThan(15)
      expect(occurrences).toEqual(occurrences.map((_, i) => occurrences[0] + 1000 * i))
    }))
})

test.each([0, 500])('replacing all schedulers %i ms after an occurrence skips no occurrence', ms =>
  onSharedDatabase(async db => {
    const startThree = () => Promise.all([1, 2, 3].map(() => db.node({ schedulers: 3 })))
    const old = await startThree()
    await db.sleep(15_000)
    for (const id of IDS) await old[0].schedule({ id, name: 'work', every: '1s', max: 15, misfire: 'skip' })
    const next = await startThree()
    await db.sleep(3000 + ms)
    await Promise.all(old.map(({ host }, i) => db.sleep(i === 2 ? 450 : 0).then(() => host.close(60_000))))
    for (const { host } of next) host.process.stop(true)
    await db.sleep(1000)
    for (const { host } of next) host.process.stop(false)
    await db.sleep(20_000)
    expect(db.ran).toHaveLength(15 * IDS.length)
  }),
)

test.each([1, 2])(
  'a node that starts while %i closing schedulers wait for a client takes over at once',
  schedulers =>
    onSharedDatabase(async db => {
      const nodes: Member[] = []
      while (nodes.length < schedulers) nodes.push(await db.node({ schedulers }))
      const { worker, finish } = await startBlockedRuns(db, options => db.client(options))
      const closed = Promise.all(nodes.map(({ host }) => host.close(60_000)))
      await db.sleep(5000)
      // The first candidate dies before it is prepared.
      const stuck = vi.spyOn(Candidacy.prototype, 'prepare').mockReturnValue()
      const candidate = new InstanceProcess(db.ports, db.server, 'candidate')
      void candidate.process.run(() => candidate.start({ schedulers }, { handlers: {} }))
      await db.sleep(2000)
      candidate.exit()
      stuck.mockRestore()
      await db.sleep(15_000)
      const from = db.history.now
      const successor = await db.node({ schedulers })
      await closed
      expect(db.history.now - from).toBeLessThan(5000)
      await db.sleep(30_000)
      await finish()
      await worker.host.close(60_000)
      expect(await statesOfRuns(successor)).toEqual(IDS.map(() => 'completed'))
    }),
)

test('the last scheduler serves all tasks while its shutdown waits for a client', () =>
  onSharedDatabase(async db => {
    const nodes = [await db.node(TWO_SCHEDULERS), await db.node(TWO_SCHEDULERS)]
    const { worker, finish } = await startBlockedRuns(db, options => db.client(options))
    await Promise.all(nodes.map(({ host }) => host.close(1000)))
    // The new node closes before it has taken over the second slot.
    const last = await db.node(TWO_SCHEDULERS)
    await db.sleep(300)
    const closed = last.host.close(60_000)
    for (const id of IDS) expect(await worker.task(id)).toMatchObject({ id })
    await finish()
    await closed
  }))

test('the run history is complete while it moves to a new scheduler', () =>
  onSharedDatabase(async db => {
    const node = await db.node(TWO_SCHEDULERS)
    for (const id of IDS) await node.schedule({ id, name: 'work' })
    await db.sleep(3000)
    const joined = db.node(TWO_SCHEDULERS)
    for (let i = 0; i < 50; i++) {
      expect(await statesOfRuns(node)).toHaveLength(IDS.length)
      await db.sleep(100)
    }
    await joined
  }))

test('a finished task keeps its result while the run history moves from a draining scheduler', () =>
  onSharedDatabase(async db => {
    const [node, leaver] = [await db.node(TWO_SCHEDULERS), await db.node(TWO_SCHEDULERS)]
    await db.sleep(3000)
    const ids = await node.call(async api =>
      (await api.schedule(IDS.map(() => ({ name: 'work' })))).map(({ id }) => id),
    )
    await db.sleep(3000)
    await leaver.call(api => (api as LocalNode).drain())
    const states: Promise<string>[] = []
    for (let i = 0; i < 150; i++) {
      const id = ids[i % ids.length]
      states.push(node.call(api => api.result(id)).then(({ state }) => state, String))
      states.push(node.call(api => api.runs(id)).then(([{ state }]) => state, String))
      await db.sleep(20)
    }
    expect(new Set(await Promise.all(states))).toEqual(new Set(['completed']))
  }))

describe('broadcast() after a takeover', () => {
  const register = (member: Member) =>
    member.call(async api => void api.handle('clear', () => undefined, { broadcast: true }))
  const countTargets = (member: Member) =>
    member.call(async api => (await api.broadcast({ name: 'clear' })).length)

  test.each([
    ['a client', 0, 'closes'],
    ['a client', 0, 'crashes'],
    ['a standby', 1, 'closes'],
    ['a standby', 1, 'crashes'],
  ])('waits for %s (%i) if the scheduler %s and a new process takes over', (_, schedulers, end) =>
    onSharedDatabase(async db => {
      const first = await db.node()
      const slow = await db.node({ schedulers })
      await Promise.all([register(first), register(slow)])
      await db.sleep(3000)
      if (end === 'crashes') first.host.exit()
      slow.host.process.stop(true)
      if (end === 'closes') await first.host.close(1000)
      const next = await db.node()
      await register(next)
      const [count] = await Promise.all([
        countTargets(next),
        db.sleep(3000).then(() => slow.host.process.stop(false)),
      ])
      expect(count).toBe(2)
    }),
  )

  test('does not wait for a process that has closed', () =>
    onSharedDatabase(async db => {
      const [first, client] = [await db.node(), await db.client()]
      await Promise.all([register(first), register(client)])
      await db.sleep(3000)
      await client.host.close(1000)
      await first.host.close(1000)
      const next = await db.node()
      await register(next)
      const from = db.history.now
      expect(await countTargets(next)).toBe(1)
      expect(db.history.now - from).toBeLessThan(500)
    }))
})

test('broadcast() on another scheduler waits for the client of a scheduler that has crashed', () =>
  onSharedDatabase(async db => {
    const nodes = [await db.node(TWO_SCHEDULERS), await db.node(TWO_SCHEDULERS)]
    const [successor, client] = [await db.node(TWO_SCHEDULERS), await db.client()]
    await client.call(async api => void api.handle('clear', () => undefined, { broadcast: true }))
    await db.sleep(3000)
    const { state, peers } = client.host.instance
    const [leaver, stayer] =
      nodes[0].host.name === peers.states.get(state.gateway).name ? nodes : nodes.toReversed()
    client.host.process.stop(true)
    leaver.host.exit()
    while (!successor.host.isScheduler) await db.sleep(100)
    await db.sleep(2000)
    const [tasks] = await Promise.all([
      stayer.call(api => api.broadcast({ name: 'clear' })),
      db.sleep(3000).then(() => client.host.process.stop(false)),
    ])
    expect(tasks).toHaveLength(1)
  }))

test('a successor runs an occurrence that a worker returned during the shutdown', () =>
  onSharedDatabase(async db => {
    const [node, successor] = [await db.node(), await db.node()]
    const occurrences: number[] = []
    await db.client({ handlers: { tick: ({ scheduledAt }: Run) => void occurrences.push(scheduledAt) } })
    await node.schedule({ id: 'tick', name: 'tick', every: '1s', misfire: 'skip' })
    await db.sleep(15_500)
    const { engine } = node.host.instance
    const { lifecycle } = engine.execution
    // The next run is in transit when the shutdown begins, and its start is not stored.
    vi.spyOn(engine.shutdown, 'flushJournal').mockResolvedValue()
    vi.spyOn(lifecycle.writer, 'writeRunning').mockReturnValue()
    const inTransit = Promise.withResolvers()
    const send = vi.spyOn(InFlightAttempts.prototype, 'start').mockImplementationOnce(inTransit.resolve)
    const run = await inTransit.promise
    send.mockRestore()
    const closed = node.host.close(60_000)
    while (engine.state === 'running') await db.sleep(0.5)
    run.place = 'idle'
    await node.host.process.run(async () => lifecycle.attempts.outcome(run, { kind: 'unstarted' }))
    successor.host.process.stop(true)
    await Promise.all([closed, db.sleep(3000)])
    successor.host.process.stop(false)
    await db.sleep(5000)
    expect(occurrences.length).toBeGreaterThan(20)
    expect(occurrences).toEqual(occurrences.map((_, i) => occurrences[0] + 1000 * i))
  }))

/** A mesh that is not ready reports the reason, and calls wait until it is ready or their callers abort. */

import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { type MembershipStatus, Readiness } from '../../../src/engine/mesh/readiness.ts'
import { MeshFixture } from '../../engine/mesh/fixture.ts'

const JOIN = ['a:1', 'b:1']
const SHUT_OUT_MS = 10_000

function made(membership: Partial<MembershipStatus>, served: (range: number) => boolean = () => true) {
  const clock = new VirtualClock()
  const known: MembershipStatus = {
    isAdmitted: false,
    meshId: undefined,
    quorum: Number.POSITIVE_INFINITY,
    bootstrapProgress: undefined,
    view: { stores: [] },
    ...membership,
  }
  const readiness = new Readiness(
    {
      clock,
      membership: known,
      ranges: 16,
      isServed: served,
      disowned: () => [],
      rejection: () => undefined,
    },
    { join: JOIN, rejectionMs: SHUT_OUT_MS },
  )
  return { clock, readiness }
}

const store = (node: string, state: string) => ({ node, state, addresses: [`${node}:1`] })

test('readiness reports the expected node count and the reason for each failed address', () => {
  const { readiness } = made({ bootstrapProgress: { expect: 3, here: 1 } })
  readiness.dialFailed('a:1', 'refused')
  readiness.dialFailed('b:1', 'rejected')
  readiness.recordRejection('SECRET_DIFFERS', 'b:1 did not let this node in: the secrets differ', true)
  expect(readiness.missing).toBe(
    'waiting to bootstrap the mesh: 1 of 3 expected nodes is connected; a:1: connection refused; b:1 did not let this node in: the secrets differ',
  )
})

test('readiness names a remedy if only some of the expected nodes can be connected', () => {
  const { readiness } = made({ bootstrapProgress: { expect: 4, here: 3 } })
  expect(readiness.missing).toContain('start one node without `expect`')
})

test.each([
  { states: ['live'], quorum: 1, missing: undefined },
  { states: ['live', 'live', 'away'], quorum: 2, missing: undefined },
  {
    states: ['live', 'away', 'gone'],
    quorum: 2,
    missing: 'only 1 of 3 nodes is reachable, but 2 are required. Unreachable: n1, n2',
  },
  // In a two-node mesh one replica suffices, so that one failure does not stop the other node.
  { states: ['live', 'away'], quorum: 2, missing: undefined },
])(
  'with member states $states, the node is ready or names the unreachable members',
  ({ states, quorum, missing }) => {
    const stores = states.map((state, i) => store(`n${i}`, state))
    expect(made({ isAdmitted: true, meshId: 'm', quorum, view: { stores } }).readiness.missing).toBe(missing)
  },
)

test('stop() resolves pending waits and leaves no timer', async () => {
  const { clock, readiness } = made({})
  const answers = [readiness.waitUntilReady(10_000), readiness.waitUntilReady(10_000)]
  await clock.advanceBy(110)
  readiness.stop()
  // No time passes.
  for (const answer of [...answers, readiness.waitUntilReady(10_000)])
    expect(await answer).toMatchObject({ ready: false })
  expect(clock.pending).toBe(0)
})

test('readiness requires an owner for a majority of ranges', () => {
  const member = { isAdmitted: true, meshId: 'm', quorum: 1, view: { stores: [store('n0', 'live')] } }
  expect(made(member, range => range < 9).readiness.missing).toBeUndefined()
  expect(made(member, range => range < 8).readiness.missing).toContain('50% are unassigned')
})

test('calls wait up to 10 s for all ranges to have owners, but only at startup', async () => {
  const member = { isAdmitted: true, meshId: 'm', quorum: 1, view: { stores: [store('n0', 'live')] } }
  for (const comesBack of [true, false]) {
    let served = 12
    const { clock, readiness } = made(member, range => range < served)
    const asked = async (): Promise<string | null> => {
      const answer = readiness.waitUntilReady(0)
      await clock.advanceBy(1)
      return (await answer).missing
    }
    expect(await asked()).toContain('25% are unassigned')
    await clock.advanceBy(comesBack ? 5000 : 9990)
    expect(await asked()).toContain('25% are unassigned')
    if (comesBack) served = 16
    else await clock.advanceBy(10)
    expect(await asked()).toBeNull()
    served = 12
    expect(await asked()).toBeNull()
  }
})

test('a node counts as shut out only after all join addresses have rejected it for 10 s', async () => {
  const { clock, readiness } = made({})
  const asked = async (): Promise<boolean> => {
    const answer = readiness.waitUntilReady(0)
    await clock.advanceBy(1)
    return (await answer).isShutOut
  }
  readiness.recordRejection('SECRET_DIFFERS', 'they differ', true)
  readiness.dialFailed('a:1', 'rejected')
  readiness.dialFailed('b:1', 'refused')
  await clock.advanceBy(2 * SHUT_OUT_MS)
  expect(await asked()).toBe(false)
  readiness.dialFailed('b:1', 'rejected')
  expect(await asked()).toBe(false)
  await clock.advanceBy(SHUT_OUT_MS)
  expect(await asked()).toBe(true)
  readiness.connected('b:1')
  expect(await asked()).toBe(false)
})

test('calls on the first node wait for the other nodes, even if they start much later', async () => {
  const bed = new MeshFixture(3, { routed: true })
  bed.handle('work', () => 'done')
  const join = bed.nodes.map(({ host }) => host.address)
  const [first, ...others] = bed.nodes
  if (first === undefined) return
  await bed.done(first.start({ join, expect: 3 }), 5000)
  const told: string[] = []
  const tell = (what: string) => () => void told.push(what)
  const task = first.api.schedule({ id: 't', name: 'work', after: '1s' })
  const calls = [
    task.then(tell('scheduled')),
    first.api.cancel('nothing').catch(tell('cancel')),
    first.api.ready().then(tell('ready')),
  ]
  // Wait far longer than the maximum request age that an engine accepts.
  await bed.clock.advanceBy(600_000)
  expect(told).toEqual([])
  expect((await bed.done(first.api.status())).mesh?.missing).toContain('1 of 3 expected nodes is connected')
  for (const node of others) await bed.done(node.start({ join, expect: 3 }), 5000)
  await bed.done(Promise.all(calls), 30_000)
  expect(told.toSorted()).toEqual(['cancel', 'ready', 'scheduled'])
  expect(await bed.done((await task).result(), 10_000)).toBe('done')
  expect((await bed.done(first.api.status())).mesh).toMatchObject({ ready: true, missing: null })
})

test.each([true, undefined] as const)('the response reports that isKeptOnce is %s', async isKeptOnce => {
  const { clock, readiness } = made({ view: { stores: [], isKeptOnce } })
  const answer = readiness.waitUntilReady(0)
  await clock.advanceBy(1)
  expect((await answer).isKeptOnce).toBe(isKeptOnce)
})

test('the readiness probe of a new mesh passes only when the node accepts calls', async () => {
  const bed = new MeshFixture(3, { routed: true })
  try {
    const join = bed.nodes.map(({ host }) => host.address)
    for (const node of bed.nodes) await bed.done(node.start({ join, expect: 3 }), 5000)
    const answers = new Map()
    await bed.clock.runUntil(() => {
      for (const node of bed.nodes)
        if (!answers.has(node) && node.engine.notReadyReason === undefined)
          answers.set(node, node.engine.mesh?.answer({ method: 'ready', waitMs: 0 }))
      return answers.size === 3
    }, 30_000)
    const ready = { missing: null }
    expect(await bed.done(Promise.all(answers.values()))).toMatchObject([ready, ready, ready])
  } finally {
    await bed.stop()
  }
})

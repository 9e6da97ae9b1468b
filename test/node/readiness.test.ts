/** A mesh that does not take work yet: what is missing is told, and calls wait for it as long as their callers do. */

import { expect, test } from 'vitest'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { type Belonging, Readiness } from '../../src/engine/mesh/readiness.ts'
import { MeshBed } from '../engine/mesh/bed.ts'

const JOIN = ['a:1', 'b:1']
const SHUT_OUT_MS = 10_000

function made(membership: Partial<Belonging>, served: (range: number) => boolean = () => true) {
  const clock = new VirtualClock()
  const known: Belonging = {
    isAdmitted: false,
    meshId: undefined,
    quorum: Number.POSITIVE_INFINITY,
    founding: undefined,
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

test('how many nodes are expected, and why none was reached at an address, is told', () => {
  const { readiness } = made({ founding: { expect: 3, here: 1 } })
  readiness.dialFailed('a:1', 'refused')
  readiness.dialFailed('b:1', 'rejected')
  readiness.refused('SECRET_DIFFERS', 'b:1 did not let this node in: the secrets differ', true)
  expect(readiness.missing).toBe(
    'waiting to bootstrap the mesh: 1 of 3 expected nodes is connected; a:1: connection refused; b:1 did not let this node in: the secrets differ',
  )
})

test.each([
  { states: ['live'], quorum: 1, missing: undefined },
  { states: ['live', 'live', 'away'], quorum: 2, missing: undefined },
  {
    states: ['live', 'away', 'gone'],
    quorum: 2,
    missing: 'only 1 of 3 nodes is reachable, but 2 are required. Unreachable: n1, n2',
  },
  // One copy is enough there, as one that is down must not stop the other.
  { states: ['live', 'away'], quorum: 2, missing: undefined },
])('with stores that are $states it takes work, or says who is away', ({ states, quorum, missing }) => {
  const stores = states.map((state, i) => store(`n${i}`, state))
  expect(made({ isAdmitted: true, meshId: 'm', quorum, view: { stores } }).readiness.missing).toBe(missing)
})

test('a stop answers those who wait, and leaves no timer', async () => {
  const { clock, readiness } = made({})
  const answers = [readiness.when(10_000), readiness.when(10_000)]
  await clock.advanceBy(110)
  readiness.stop()
  // No time passes.
  for (const answer of [...answers, readiness.when(10_000)])
    expect(await answer).toMatchObject({ ready: false })
  expect(clock.pending).toBe(0)
})

test('most ranges need somebody who can be asked', () => {
  const member = { isAdmitted: true, meshId: 'm', quorum: 1, view: { stores: [store('n0', 'live')] } }
  expect(made(member, range => range < 9).readiness.missing).toBeUndefined()
  expect(made(member, range => range < 8).readiness.missing).toContain('8 of 16 hash ranges are unassigned')
})

test('at the start calls wait until each range has an owner, for 10 s, and never again', async () => {
  const member = { isAdmitted: true, meshId: 'm', quorum: 1, view: { stores: [store('n0', 'live')] } }
  for (const comesBack of [true, false]) {
    let served = 12
    const { clock, readiness } = made(member, range => range < served)
    const asked = async (): Promise<string | null> => {
      const answer = readiness.when(0)
      await clock.advanceBy(1)
      return (await answer).missing
    }
    expect(await asked()).toContain('4 of 16 hash ranges are unassigned')
    await clock.advanceBy(comesBack ? 5000 : 9990)
    expect(await asked()).toContain('4 of 16 hash ranges are unassigned')
    if (comesBack) served = 16
    else await clock.advanceBy(10)
    expect(await asked()).toBeNull()
    served = 12
    expect(await asked()).toBeNull()
  }
})

test('only who is let in nowhere for a while, and has heard why, is told that it does not pass by itself', async () => {
  const { clock, readiness } = made({})
  const asked = async (): Promise<boolean> => {
    const answer = readiness.when(0)
    await clock.advanceBy(1)
    return (await answer).isShutOut
  }
  readiness.refused('SECRET_DIFFERS', 'they differ', true)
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

test('what is asked of a node that is started first waits for the others, however late they are', async () => {
  const bed = new MeshBed(3, { routed: true })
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
  // Far longer than an engine takes a request for one of now.
  await bed.clock.advanceBy(600_000)
  expect(told).toEqual([])
  expect((await bed.done(first.api.status())).mesh?.missing).toContain('1 of 3 expected nodes is connected')
  for (const node of others) await bed.done(node.start({ join, expect: 3 }), 5000)
  await bed.done(Promise.all(calls), 30_000)
  expect(told.toSorted()).toEqual(['cancel', 'ready', 'scheduled'])
  expect(await bed.done((await task).result(), 10_000)).toBe('done')
  expect((await bed.done(first.api.status())).mesh).toMatchObject({ ready: true, missing: null })
})

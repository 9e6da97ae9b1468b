/**
 * Regression scenarios (traces) in which members restart or join. A range must not get two owners. The rule numbers
 * refer to docs/internals/replication.md.
 */

import { expect, test } from 'vitest'
import type { Process } from '../../../sim/replication/process.ts'
import { FormerReplicaSets } from '../../../src/protocols/replication/former-replica-sets.ts'
import type { ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import type { RangeReplica } from '../../../src/protocols/replication/range/range-replica.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { ReplicationFixture } from './fixture.ts'

function processOf(bed: ReplicationFixture, store: string): Process {
  const { process } = bed.site(store)
  if (process === undefined) throw new Error(`${store} is up`)
  return process
}

function replicaOf(bed: ReplicationFixture, store: string): RangeReplica {
  const replica = processOf(bed, store).replication.replica(0)
  if (replica === undefined) throw new Error(`${store} does not hold the range`)
  return replica
}

/** Restarts the first replica after the second has taken over. The second learns of it only when `hears` is called. */
function withRestart(): { bed: ReplicationFixture; names: [string, string, string]; hears: () => void } {
  const bed = new ReplicationFixture()
  const names = [...bed.list()] as [string, string, string]
  const [a, b] = names
  bed.crash(a)
  bed.pass(2000)
  expect(bed.armed()).toEqual([b])
  const late: Array<() => void> = []
  const process = processOf(bed, b)
  const { viewChanged, receive } = process
  process.viewChanged = view => void late.push(() => viewChanged.call(process, view))
  process.receive = (from, message) => {
    if (from === a) late.push(() => receive.call(process, from, message))
    else receive.call(process, from, message)
  }
  bed.restart(a)
  const hears = (): void => {
    Object.assign(process, { viewChanged, receive })
    for (const each of late.splice(0)) each()
  }
  return { bed, names, hears }
}

// Trace 53 (rule 4). A restarts and is first in the replica set. C's response gives A every acknowledged change, but
// the interim owner B does not know that A is back. If A took over now, both could run the same task. The same applies
// whenever a range moves between live members.
test('trace 53: a restarted member waits until the interim owner releases the range', () => {
  const { bed, names, hears } = withRestart()
  const [a, b, c] = names
  bed.pass(2500)
  // C has responded, so A has every acknowledged change.
  const { round } = replicaOf(bed, a)
  expect([...(round?.responses.keys() ?? [])]).toEqual([c])
  expect(bed.role(a)).toBe('activating')
  expect(bed.armed()).toEqual([b])
  hears()
  expect(bed.armed()).toEqual([])
  bed.pass(100)
  expect(bed.armed()).toEqual([a])
  expect(replicaOf(bed, a).unsure).toBe(false)
})

test('trace 53: the wait for a live but silent owner times out', () => {
  const { bed, names } = withRestart()
  const [a, b] = names
  bed.pass(bed.world.protocol.unsureWhenActsMs + bed.world.protocol.unsureAfterStartMs)
  expect(bed.armed().sort()).toEqual([a, b].sort())
})

test('trace 53: the wait for an unreachable owner ends after the startup timeout', () => {
  const { bed, names } = withRestart()
  const [a, b] = names
  bed.world.network.cut(b, a)
  bed.pass(bed.world.protocol.unsureAfterStartMs + 200)
  expect(bed.role(a)).toBe('owner')
})

test('a member that has seen another owner since its start skips the startup wait', () => {
  for (const hasSeen of [true, false]) {
    const bed = new ReplicationFixture({}, { unsureAfterStartMs: 10_000 })
    const [a, b, c] = [...bed.list()] as [string, string, string]
    bed.crash(c)
    bed.pass(2000)
    if (!hasSeen) {
      bed.crash(a)
      bed.crash(b)
    }
    bed.restart(c)
    bed.pass(500)
    if (hasSeen) {
      bed.crash(a)
      bed.crash(b)
    }
    bed.pass(3000)
    expect([hasSeen, bed.role(c)]).toEqual([hasSeen, hasSeen ? 'owner' : 'activating'])
  }
})

// Trace 54 (rules 4 and 14). A is activating and waits for B. C queries A about an overdue occurrence. If A denied
// ownership, C would become a temporary owner while A still trusted C's earlier release. Both would then own the range.
test('trace 54: an activating member does not deny ownership, and a temporary owner yields to it', () => {
  const { bed, names, hears } = withRestart()
  const [a, , c] = names
  bed.pass(300)
  expect(bed.role(a)).toBe('activating')
  const disowns: string[] = []
  bed.world.onSend = (from, _to, { type }: ReplicationMessage) =>
    void (type === 'disown' && disowns.push(from))
  const viewId = processOf(bed, a).replication.view.id
  processOf(bed, a).receive(c, { type: 'overdue', range: 0, id: 'task', viewId })
  expect(disowns).toEqual([])
  const standIn = replicaOf(bed, c)
  standIn.isTemporaryOwner = true
  standIn.updateRole(bed.world.agenda.now)
  hears()
  bed.pass(500)
  expect([standIn.isTemporaryOwner, standIn.role]).toEqual([false, 'replica'])
  expect(bed.armed()).toEqual([a])
})

test("trace 54: a member's release is void once it claims ownership", () => {
  const { bed, names, hears } = withRestart()
  const [a, , c] = names
  bed.pass(300)
  const replica = replicaOf(bed, a)
  const { round } = replica
  if (round === undefined) throw new Error('it asks')
  expect(replica.activation.hasReleased(round, c)).toBe(true)
  const digest = { type: 'digest' as const, range: 0, hash: '', ready: true, active: true, durable: true }
  processOf(bed, a).receive(c, { ...digest, receivedState: 0, wantsAnswer: false })
  expect(replica.activation.hasReleased(round, c)).toBe(false)
  hears()
  bed.pass(500)
  expect(bed.armed()).toEqual([a])
})

// Trace 55 (rule 4). A is suspended just after a restart. On resuming, its timers fire first. It must not time out and
// become an unconfirmed owner while the responses are still queued.
test('trace 55: suspended time does not count toward the activation timeout', () => {
  const bed = new ReplicationFixture()
  const [a, b] = [...bed.list()] as [string, string, string]
  bed.crash(a)
  bed.pass(2000)
  bed.restart(a)
  const process = processOf(bed, a)
  const { tick, receive } = process
  const late: Array<() => void> = []
  process.tick = () => {}
  process.receive = (from, message) => void late.push(() => receive.call(process, from, message))
  bed.pass(20_000)
  // Delayed events run in their original order, starting with a timer.
  Object.assign(process, { tick, receive })
  process.tick()
  expect(bed.role(a)).toBe('activating')
  expect(bed.armed()).not.toContain(a)
  for (const each of late) each()
  bed.pass(1000)
  expect(bed.armed()).toEqual([a])
  expect(bed.role(b)).toBe('replica')
})

// Trace 74 (rule 4). A is suspended for 25 s, and B takes over. On resuming, A sees queued calls and timers before any
// message from its peers. Without activating again, it would repeat runs, overwrite newer definitions or accept a stale
// handover.
test('trace 74: an owner activates again after a long suspension, but not after a short one', () => {
  for (const [sleptMs, asks] of [
    [1000, false],
    [5000, true],
  ] as const) {
    const bed = new ReplicationFixture()
    const [a] = [...bed.list()] as [string, string, string]
    const process = processOf(bed, a)
    const { tick } = process
    process.tick = () => {}
    bed.pass(sleptMs)
    expect(bed.armed()).toEqual([a])
    Object.assign(process, { tick })
    process.tick()
    expect([bed.role(a), bed.armed()]).toEqual(asks ? ['activating', []] : ['owner', [a]])
    bed.pass(100)
    expect([bed.role(a), bed.armed()]).toEqual(['owner', [a]])
  }
})

test('a resumed owner waits until it reaches a peer or knows that it is isolated', () => {
  for (const isAlone of [false, true]) {
    const bed = new ReplicationFixture({}, { unsureAfterMs: 100, unsureAfterStartMs: 100 })
    const [a, ...others] = [...bed.list()] as [string, string, string]
    const process = processOf(bed, a)
    const { tick } = process
    process.tick = () => {}
    bed.pass(5000)
    bed.cut([a], others)
    Object.assign(process, { tick })
    process.tick()
    bed.pass(700)
    expect([bed.role(a), bed.armed()]).toEqual(['activating', []])
    if (isAlone) bed.pass(700)
    else {
      bed.heal()
      bed.pass(400)
    }
    expect([bed.role(a), replicaOf(bed, a).unsure]).toEqual(['owner', isAlone])
  }
})

test('trace 74: a handover queued during a suspension is ignored on resume', () => {
  const bed = new ReplicationFixture()
  const [a, b] = [...bed.list()] as [string, string, string]
  const process = processOf(bed, b)
  const { tick, receive } = process
  const late: Array<() => void> = []
  process.tick = () => {}
  process.receive = (from, message) => void late.push(() => receive.call(process, from, message))
  const handedOver = (): boolean => processOf(bed, a).replication.handOver()
  expect(handedOver()).toBe(true)
  bed.pass(5000)
  expect(handedOver()).toBe(false)
  expect(bed.armed()).toEqual([])
  Object.assign(process, { tick, receive })
  process.tick()
  for (const each of late) each()
  expect(bed.armed()).toEqual([])
  // B becomes the owner through normal activation instead.
  bed.pass(1500)
  expect(bed.armed()).toEqual([b])
})

test('trace 74: a resumed owner activates again even if all peers were down, unless it has no peers', () => {
  for (const stores of [3, 1]) {
    const bed = new ReplicationFixture({ stores })
    const [a, ...others] = [...bed.list()] as [string, ...string[]]
    for (const store of others) bed.crash(store)
    bed.pass(3000)
    const process = processOf(bed, a)
    const { tick } = process
    process.tick = () => {}
    bed.pass(5000)
    Object.assign(process, { tick })
    process.tick()
    expect(bed.armed()).toEqual(stores === 1 ? [a] : [])
    bed.pass(bed.world.protocol.unsureAfterMs + 100)
    expect(bed.armed()).toEqual([a])
  }
})

// Trace 56 (rule 4). A new member's activation times out during a copy. Taking over could restart finished runs,
// because the version vector is merged only after the last chunk.
test('trace 56: a new member does not take ownership during a copy', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, , c] = [...bed.list()] as [string, string, string]
  const spare = bed.world.runningMembers().find(({ disk }) => !bed.list().includes(disk.store))?.disk
    .store as string
  for (let i = 0; i < 40; i++) bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
  bed.pass(500)
  bed.crash(c)
  for (let i = 0; i < 300 && !bed.list().includes(spare); i++) bed.pass(20)
  const replica = replicaOf(bed, spare)
  for (let i = 0; i < 300 && !replica.activeCopies.isReceivingRange; i++) bed.pass(1)
  expect(replica.activeCopies.isReceivingRange).toBe(true)
  // No other member is live, which would normally allow an immediate takeover.
  for (const store of bed.list()) if (store !== spare) bed.site(store).process?.crash(0)
  const { replication } = processOf(bed, spare)
  const { quorum, list } = replica
  const isLive = (store: string): boolean => store === spare
  replication.viewChanged({
    id: 'ff',
    quorum,
    list: () => list,
    isLive,
    live: () => [],
    roster: () => list,
    goneSince: () => undefined,
  })
  expect([replica.role, replica.activeCopies.isReceivingRange]).toEqual(['activating', true])
  // The copy times out, and the isolated member then takes ownership.
  bed.pass(bed.world.protocol.copy.patienceMs + bed.world.protocol.unsureAfterMs + 500)
  expect(replica.role).toBe('owner')
})

// Trace 58 (rule 4). The replicas are live and connected, but take over 30 s to respond to a new member. If that member
// took over without their data, it could repeat completed runs.
test('trace 58: a new member without data waits longer for slow but live replicas', () => {
  const bed = new ReplicationFixture({ ranges: 16 })
  const [founder] = bed.world.runningMembers()
  if (founder === undefined) throw new Error('one is up')
  const { process, disk } = bed.world.admit(founder)
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (to !== disk.store) send(from, to, message)
  }
  bed.pass(100)
  const first = [...(process?.replication.replicas() ?? [])].filter(({ list }) => list[0] === disk.store)
  expect(first.length).toBeGreaterThan(0)
  for (const replica of first) {
    for (const other of replica.list) if (other !== disk.store) replica.peer(other).resetProgress()
    replica.updateRole(bed.world.agenda.now)
  }
  const { unsureWhenActsMs, unsureWhenNewMs, unsureAfterStartMs } = bed.world.protocol
  bed.pass(unsureWhenActsMs + unsureAfterStartMs + 500)
  expect(first.map(({ role }) => role)).toEqual(first.map(() => 'activating'))
  // The wait is still bounded.
  bed.pass(unsureWhenNewMs)
  expect(first.map(({ role, unsure }) => [role, unsure])).toEqual(first.map(() => ['owner', true]))
})

// Trace 59 (rule 4). Six members join at once, and three of them form a replica set. None knows of the former set.
// Their empty responses must not confirm an owner, because the original members hold the data.
test('trace 59: a set of only new members has no confirmed owner until former replicas respond', () => {
  const bed = new ReplicationFixture({ ranges: 16 })
  const founders = bed.world.runningMembers()
  const [founder] = founders
  if (founder === undefined) throw new Error('one is up')
  // All six are in the roster before any of them gets its first view.
  for (let i = 0; i < 6; i++)
    founder.table.join({ store: `s${4 + i}`, boot: 1, incarnation: 0, state: 'live', at: 0 })
  const admitted = Array.from({ length: 6 }, () => bed.world.admit(founder))
  expect(admitted.map(({ disk }) => disk.store)).toEqual(['s4', 's5', 's6', 's7', 's8', 's9'])
  const isNew = (store: string): boolean => admitted.some(({ disk }) => disk.store === store)
  const send = bed.world.network.send.bind(bed.world.network)
  // Drop the messages from the original members.
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (isNew(from)) send(from, to, message)
  }
  const newLists = () =>
    admitted
      .flatMap(({ process }) => [...(process?.replication.replicas() ?? [])])
      .filter(({ list, parts }) => list.includes(parts.self) && list.every(isNew))
  bed.pass(2000)
  expect(newLists().length).toBeGreaterThan(3)
  expect(
    newLists()
      .filter(({ role, unsure }) => role === 'owner' && !unsure)
      .map(({ range }) => range),
  ).toEqual([])
  bed.world.network.send = send
  bed.pass(4000)
  for (const { range } of newLists()) expect(bed.armed(range)).toHaveLength(1)
  expect(
    newLists()
      .filter(({ ready }) => !ready)
      .map(({ range }) => range),
  ).toEqual([])
})

// Trace 67 (rule 4). The owner's response to its successor waits for a disk sync. Meanwhile, the owner releases the
// range and records a started run. If the response reported the release with the older version vector, the successor
// would start the run again.
test("trace 67: a response that reports a release includes the owner's final writes", () => {
  const { bed, names, hears } = withRestart()
  const [a, b] = names
  const made = bed.answered(bed.world.clients.call('create', 'task', b, { at: bed.inMs(60_000) }))
  bed.pass(300)
  const process = processOf(bed, b)
  const replica = replicaOf(bed, b)
  const { release: disarm } = process
  process.release = range => {
    const op = { ...made, kind: 'pause' as const }
    const request = { caller: '00', n: 1, madeAt: 0, definition: undefined, isRepeated: false }
    expect(process.engine.call({ op, ...request }, () => {})).toBe(true)
    disarm.call(process, range)
  }
  const answers: boolean[] = []
  bed.world.onSend = (from, _to, message: ReplicationMessage) => {
    if (from !== b || message.type !== 'tail' || message.kind !== 'answer' || message.active) return
    answers.push(message.vector.contains(last))
  }
  // The query has arrived, and the sync for its response is in flight.
  const { viewId, vector, lists } = { viewId: '', vector: VersionVector.EMPTY, lists: FormerReplicaSets.NONE }
  const question = { type: 'tail', kind: 'ask', range: 0, number: 7, viewId, vector, lists } as const
  replica.receive(a, { ...question, knowsAllLists: false, ready: true, active: false, durable: true }, 0)
  process.replication.flush()
  const before = replica.applied
  hears()
  const last = replica.applied
  expect([replica.role, before.contains(last)]).toEqual(['replica', false])
  bed.pass(100)
  expect(answers.length).toBeGreaterThan(1)
  expect(answers).not.toContain(false)
  expect(bed.armed()).toEqual([a])
})

/** The fixture's network reorders messages, so the owner's last digest could overwrite the news of its release. */
const claimsOwnership = (message: ReplicationMessage): boolean => message.type === 'digest' && message.active

// Trace 72 (rule 4). A slow owner announces its release immediately, but sends its final writes only after a sync. If
// the successor applied the 1 s timeout for non-owners, it would restart a run that has already begun.
test("trace 72: the successor waits for the previous owner's final writes", () => {
  const { bed, names, hears } = withRestart()
  const [a, b] = names
  bed.pass(bed.world.protocol.unsureAfterStartMs + 500)
  const late: Array<() => void> = []
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (from === b && message.type === 'tail' && message.kind === 'answer')
      late.push(() => send(from, to, message))
    else if (from !== b || !claimsOwnership(message)) send(from, to, message)
  }
  hears()
  bed.pass(2000)
  expect(replicaOf(bed, a).peer(b).active).toBe(false)
  expect(bed.armed()).toEqual([])
  bed.world.network.send = send
  for (const each of late) each()
  bed.pass(100)
  expect(bed.armed()).toEqual([a])
  expect(replicaOf(bed, a).unsure).toBe(false)
})

test('trace 72: the successor also waits if the release preceded its activation', () => {
  const { bed, names, hears } = withRestart()
  const [a, b] = names
  bed.pass(bed.world.protocol.unsureAfterStartMs + 500)
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    const isAnswer = message.type === 'tail' && message.kind === 'answer'
    if (from !== b || !(isAnswer || claimsOwnership(message))) send(from, to, message)
  }
  hears()
  bed.pass(50)
  const replica = replicaOf(bed, a)
  expect([replica.role, replica.peer(b).active]).toEqual(['activating', false])
  replica.activation.begin(bed.world.agenda.now)
  bed.pass(3 * bed.world.protocol.unsureAfterMs)
  expect(bed.armed()).toEqual([])
  bed.world.network.send = send
  bed.pass(1000)
  expect([bed.armed(), replica.unsure]).toEqual([[a], false])
})

// Trace 70 (rule 13). A hands its range to B, but B's confirmation is late. If A resumed ownership after the 2 s
// timeout, both would run the due tasks.
test.each(['activate', 'activated'])('trace 70: a handover never produces two owners if %s is lost', lost => {
  const bed = new ReplicationFixture()
  const [a] = bed.list() as [string, string, string]
  bed.pass(1000)
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (message.type !== lost) send(from, to, message)
  }
  processOf(bed, a).replication.handOver()
  const counts = new Set<number>()
  for (let i = 0; i < 400; i++) {
    bed.pass(10)
    counts.add(bed.armed().length)
  }
  expect(Math.max(...counts)).toBe(1)
  expect(bed.armed()).toHaveLength(1)
  expect(bed.armed()).not.toContain(a)
})

// Otherwise the successor would keep the range until the next view, while non-replicas still route to the first member.
test.each(['nothing', 'activate', 'activated'])(
  'a member whose clock recovers during a handover regains its range if %s is lost',
  lost => {
    const bed = new ReplicationFixture()
    const [a] = bed.list() as [string, string, string]
    bed.pass(1000)
    const send = bed.world.network.send.bind(bed.world.network)
    bed.world.network.send = (from, to, message: ReplicationMessage) => {
      if (message.type !== lost) send(from, to, message)
    }
    processOf(bed, a).replication.stepDown(true)
    processOf(bed, a).replication.stepDown(false)
    for (let i = 0; i < 4000; i++) {
      bed.pass(1)
      expect(bed.armed().length).toBeLessThan(2)
    }
    expect(bed.armed()).toEqual([a])
  },
)

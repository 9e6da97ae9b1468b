/** Traces of stores that start again, or come, while others act (docs/internals/replication.md): nothing is owned twice. */

import { expect, test } from 'vitest'
import type { Process } from '../../../sim/replication/process.ts'
import { FormerLists } from '../../../src/protocols/replication/former-lists.ts'
import type { ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import type { RangeReplica } from '../../../src/protocols/replication/range/range-replica.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { Bed } from './bed.ts'

function processOf(bed: Bed, store: string): Process {
  const { process } = bed.site(store)
  if (process === undefined) throw new Error(`${store} is up`)
  return process
}

function replicaOf(bed: Bed, store: string): RangeReplica {
  const replica = processOf(bed, store).replication.replica(0)
  if (replica === undefined) throw new Error(`${store} does not hold the range`)
  return replica
}

/** The first of three has been away, the second acts; the first starts again, and the second hears nothing of it yet. */
function withRestart(): { bed: Bed; names: [string, string, string]; hears: () => void } {
  const bed = new Bed()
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

// Trace 53. A is back after a restart, and first of the list by its view. C answers, so A knows all that was
// acknowledged, is sure, and acts. B, which acted meanwhile, has not heard of A yet: it takes a creation and
// carries it out, with C; so does A. Or an end that B has just written is not at C yet, and A runs it again. The
// same with each newcomer that becomes ready, and each view that moves a range between stores that live. (rule 4)
test('trace 53: who starts again does not act before who acts meanwhile has heard of it, and ceased', () => {
  const { bed, names, hears } = withRestart()
  const [a, b, c] = names
  bed.pass(2500)
  // C has answered: with it A knows all that was acknowledged.
  const { round } = replicaOf(bed, a)
  expect([...(round?.answers.keys() ?? [])]).toEqual([c])
  expect(bed.role(a)).toBe('activating')
  expect(bed.armed()).toEqual([b])
  hears()
  expect(bed.armed()).toEqual([])
  bed.pass(100)
  expect(bed.armed()).toEqual([a])
  expect(replicaOf(bed, a).unsure).toBe(false)
})

test('trace 53: who lives, and is not heard at all, is not waited for for ever', () => {
  const { bed, names } = withRestart()
  const [a, b] = names
  bed.pass(bed.world.protocol.unsureWhenActsMs + bed.world.protocol.unsureAfterStartMs)
  expect(bed.armed().sort()).toEqual([a, b].sort())
})

test('trace 53: who cannot be connected with is waited for as long as it takes to start', () => {
  const { bed, names } = withRestart()
  const [a, b] = names
  bed.world.network.cut(b, a)
  bed.pass(bed.world.protocol.unsureAfterStartMs + 200)
  expect(bed.role(a)).toBe('owner')
})

test('who has seen others act since it started does not wait for those that may be starting as well', () => {
  for (const hasSeen of [true, false]) {
    const bed = new Bed({}, { unsureAfterStartMs: 10_000 })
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

// Trace 54. A activates, and waits for B, which is late. C finds an occurrence overdue, and asks A, which disowns
// the range twice, since it does not act yet. C stands in; A's question had reached it before that, and A takes its
// answer for its word. Both act. (rules 4 and 14)
test('trace 54: who is about to act disowns nothing, and nobody that stood in for it goes on', () => {
  const { bed, names, hears } = withRestart()
  const [a, , c] = names
  bed.pass(300)
  expect(bed.role(a)).toBe('activating')
  const disowns: string[] = []
  bed.world.saw = (from, _to, { type }: ReplicationMessage) => void (type === 'disown' && disowns.push(from))
  const viewId = processOf(bed, a).replication.view.id
  processOf(bed, a).receive(c, { type: 'overdue', range: 0, id: 'task', viewId })
  expect(disowns).toEqual([])
  const standIn = replicaOf(bed, c)
  standIn.standIn = true
  standIn.settle(bed.world.agenda.now)
  hears()
  bed.pass(500)
  expect([standIn.standIn, standIn.role]).toEqual([false, 'replica'])
  expect(bed.armed()).toEqual([a])
})

test('trace 54: an answer of a store that has begun to act since says nothing any more', () => {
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

// Trace 55. A has just started again when its machine stops it for some seconds. It goes on; its timers come first,
// the 5 s are over, and it acts unsure, with all answers in its queues. (rule 4)
test('trace 55: time in which the process itself stood still counts against nobody', () => {
  const bed = new Bed()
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
  // What was late comes in the order in which it was due: first a timer.
  Object.assign(process, { tick, receive })
  process.tick()
  expect(bed.role(a)).toBe('activating')
  expect(bed.armed()).not.toContain(a)
  for (const each of late) each()
  bed.pass(1000)
  expect(bed.armed()).toEqual([a])
  expect(bed.role(b)).toBe('replica')
})

// Trace 74. A stands still for 25 s. B takes over; a task gets another definition there, runs, and is paused. A
// wakes up, and finds calls and timers of all that time, which come before any word of the others: it begins what
// has run, and makes the task anew, whose later life takes the place of what the others have, with its pause. Or it
// finds that C had handed a range over to it, and acts at once; that was 20 s ago. (rule 4)
test('trace 74: who stood still for long asks before it acts on, and who was only late acts on', () => {
  for (const [sleptMs, asks] of [
    [1000, false],
    [5000, true],
  ] as const) {
    const bed = new Bed()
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

test('who wakes up and reaches nobody waits until it does, or knows that it is alone', () => {
  for (const isAlone of [false, true]) {
    const bed = new Bed({}, { unsureAfterMs: 100, unsureAfterStartMs: 100 })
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

test('trace 74: a range that was handed over while it slept is not taken when it wakes up', () => {
  const bed = new Bed()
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
  // By what the others say, not by what was meant for it long ago.
  bed.pass(1500)
  expect(bed.armed()).toEqual([b])
})

test('trace 74: who had seen all others go asks as well, as they may be back; one that never had any does not', () => {
  for (const stores of [3, 1]) {
    const bed = new Bed({ stores })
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

// Trace 56. A newcomer copies a range when its time is over. It acts, and starts what the part that has come says
// is open; the context that would tell that it has ended comes with the last chunk. (rule 4)
test('trace 56: a newcomer does not begin with half of a copy', () => {
  const bed = new Bed({ stores: 4 })
  const [a, , c] = [...bed.list()] as [string, string, string]
  const spare = bed.world.upSites().find(({ disk }) => !bed.list().includes(disk.store))?.disk.store as string
  for (let i = 0; i < 40; i++) bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
  bed.pass(500)
  bed.crash(c)
  for (let i = 0; i < 300 && !bed.list().includes(spare); i++) bed.pass(20)
  const replica = replicaOf(bed, spare)
  for (let i = 0; i < 300 && !replica.activeCopies.isComing; i++) bed.pass(1)
  expect(replica.activeCopies.isComing).toBe(true)
  // Nobody else is in sight, and it would act at once.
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
  expect([replica.role, replica.activeCopies.isComing]).toEqual(['activating', true])
  // The copy ends without a chunk for so long; then it is alone, and acts.
  bed.pass(bed.world.protocol.copy.patienceMs + bed.world.protocol.unsureAfterMs + 500)
  expect(replica.role).toBe('owner')
})

// Trace 58. A newcomer has asked the three that keep a range, which live and are connected, and are later than 30
// s. It acts, unsure, with nothing, and runs what had completed 42 and 105 s before. (rule 4)
test('trace 58: a newcomer does not act with nothing while those that have something live, and are only late', () => {
  const bed = new Bed({ ranges: 16 })
  const [founder] = bed.world.upSites()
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
    replica.settle(bed.world.agenda.now)
  }
  const { unsureWhenActsMs, unsureWhenNewMs, unsureAfterStartMs } = bed.world.protocol
  bed.pass(unsureWhenActsMs + unsureAfterStartMs + 500)
  expect(first.map(({ role }) => role)).toEqual(first.map(() => 'activating'))
  // That they are late for ever is no reason to stand still for ever.
  bed.pass(unsureWhenNewMs)
  expect(first.map(({ role, unsure }) => [role, unsure])).toEqual(first.map(() => ['owner', true]))
})

// Trace 59. Six join at once. Each first view has all of them, and no view before it. The list of a range is three
// of these; none has heard of a list that was before. Two answer that they have nothing, so the third is sure, and
// owns what the founders keep. (rule 4)
test('trace 59: of newcomers alone that are the list of a range none is sure before those that kept it are heard', () => {
  const bed = new Bed({ ranges: 16 })
  const founders = bed.world.upSites()
  const [founder] = founders
  if (founder === undefined) throw new Error('one is up')
  // All have come before the first of them is told of who is there.
  for (let i = 0; i < 6; i++)
    founder.table.join({ store: `s${4 + i}`, boot: 1, incarnation: 0, state: 'live', at: 0 })
  const admitted = Array.from({ length: 6 }, () => bed.world.admit(founder))
  expect(admitted.map(({ disk }) => disk.store)).toEqual(['s4', 's5', 's6', 's7', 's8', 's9'])
  const isNew = (store: string): boolean => admitted.some(({ disk }) => disk.store === store)
  const send = bed.world.network.send.bind(bed.world.network)
  // What founders say is late.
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

// Trace 67. A acts, and is asked by B, whose view has moved the range to it. The answer waits for a sync. Meanwhile
// A hears of that view: it ceases, and writes that it has begun a run. The sync ends, and A answers that it does
// not act, with what it had before. B begins the run again, though nobody crashed or was cut off. (rule 4)
test('trace 67: who ceases between a question and its answer has told what it wrote as it did', () => {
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
  bed.world.saw = (from, _to, message: ReplicationMessage) => {
    if (from !== b || message.type !== 'tail' || message.kind !== 'answer' || message.active) return
    answers.push(message.vector.contains(last))
  }
  // The question has come, and the sync for its answer is under way.
  const { viewId, vector, lists } = { viewId: '', vector: VersionVector.EMPTY, lists: FormerLists.NONE }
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

// Trace 72. A range moves from A, whose machine is busy, to B. As A hears of that view a run of it begins; A
// ceases, and tells B so at once. What it wrote as it did goes with its answer, after a sync. B had asked for 3 s:
// for who does not act it waits 1 s, so it acted at that word, and began the run again. (rule 4)
test('trace 72: who says that it has ceased is waited for until it has told what it wrote as it did', () => {
  const { bed, names, hears } = withRestart()
  const [a, b] = names
  bed.pass(bed.world.protocol.unsureAfterStartMs + 500)
  const late: Array<() => void> = []
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (from === b && message.type === 'tail' && message.kind === 'answer')
      late.push(() => send(from, to, message))
    else send(from, to, message)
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

test('trace 72: also if it said so before this store began to ask', () => {
  const { bed, names, hears } = withRestart()
  const [a, b] = names
  bed.pass(bed.world.protocol.unsureAfterStartMs + 500)
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (from !== b || message.type !== 'tail' || message.kind !== 'answer') send(from, to, message)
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

// Trace 70. A leaves, and hands its range to B, which acts. The machines are busy, and B's word is late: after 2 s
// A went on, beside B, and both carried out what was due. (rule 13)
test.each(['activate', 'activated'])(
  'trace 70: who hands over and does not hear acts beside nobody, if %s is lost',
  lost => {
    const bed = new Bed()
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
  },
)

// The range stayed with the next store until the view changed, while all that do not keep it went on asking the first.
test.each(['nothing', 'activate', 'activated'])(
  'a store whose clock is right again while it hands over gets its range back, if %s is lost',
  lost => {
    const bed = new Bed()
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

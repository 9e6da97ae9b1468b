/** Tests Raft under random faults and in known problem scenarios from the literature. */

import { describe, expect, test } from 'vitest'
import type { Voters } from '../../../../src/protocols/consensus/raft/messages.ts'
import { World } from './world.ts'

const THREE: Voters = { voters: ['a', 'b', 'c'], learners: [] }
const ONE: Voters = { voters: ['a'], learners: ['b', 'c'] }

describe('a group', () => {
  test('elects a leader, commits proposals and replaces a crashed leader', () => {
    const world = new World(1, THREE)
    world.settle(5000)
    const first = world.leader
    expect(first).toBeDefined()
    for (let i = 0; i < 10; i++) world.propose()
    world.settle(200)
    expect(world.committed.size).toBe(11)
    if (first !== undefined) world.crash(first)
    world.settle(5000)
    expect(world.leader?.id).not.toBe(first?.id)
    world.propose()
    world.settle(500)
    expect(world.committed.size).toBe(13)
  })

  test('with one voter elects that voter', () => {
    const world = new World(1, { voters: ['a'], learners: ['b'] })
    world.settle(3000)
    world.propose()
    world.settle(300)
    expect(world.leader?.id).toBe('a')
    expect(world.of('b').raft.commit).toBe(2)
  })

  test('starts an election after one missed heartbeat if the leader is reported dead', () => {
    const world = new World(3, THREE)
    world.settle(5000)
    const first = world.leader?.id as string
    world.crash(world.of(first))
    for (const { raft } of world.up) raft.reportUnreachable(first)
    world.settle(150)
    expect(world.leader).toBeDefined()
  })
})

describe('an idle group', () => {
  const atRest = (seed = 1): { world: World; first: string; others: string[] } => {
    const world = new World(seed, THREE)
    world.settle(5000)
    world.idle(10_000)
    const first = world.leader?.id as string
    return { world, first, others: ['a', 'b', 'c'].filter(id => id !== first) }
  }

  test('sends few messages, keeps its leader for an hour and resumes immediately', () => {
    const { world, first } = atRest()
    const { term } = world.of(first).raft
    const before = world.delivered
    world.idle(3600_000)
    // Each follower gets one heartbeat per `restMs` and responds to it.
    expect(world.delivered - before).toBeLessThanOrEqual((3600 / 20) * 4)
    expect(world.of(first).raft.term).toBe(term)
    world.propose()
    world.idle(60)
    expect(world.committed.size).toBe(2)
    expect(world.up.every(({ raft }) => raft.isIdle)).toBe(false)
  })

  test('replaces a silently crashed leader once the group is needed', () => {
    const { world, first } = atRest()
    world.crash(world.of(first))
    world.idle(10_000)
    expect(world.leader).toBeUndefined()
    world.settle(3500)
    expect(world.leader).toBeDefined()
  })

  test('re-elects a restarted leader without waiting for a timeout', () => {
    const { world, first } = atRest(2)
    const member = world.of(first)
    world.crash(member)
    world.boot(member)
    member.raft.advanceTime(world.now)
    member.raft.reportUnreachable(undefined)
    world.idle(200)
    expect(world.leader?.id).toBe(first)
  })

  test('catches up a restarted member without changing the leader', () => {
    const { world, first, others } = atRest()
    const away = world.of(others[0] as string)
    world.crash(away)
    for (let i = 0; i < 3; i++) {
      world.propose()
      world.idle(3000)
    }
    world.idle(5000)
    expect(world.of(first).raft.isIdle).toBe(true)
    world.boot(away)
    world.idle(5000)
    expect(away.raft.commit).toBe(world.of(first).raft.commit)
    expect(world.leader?.id).toBe(first)
  })
})

describe('a leader', () => {
  const led = (seed = 1): { world: World; first: string; others: string[] } => {
    const world = new World(seed, THREE)
    world.settle(5000)
    const first = world.leader?.id as string
    return { world, first, others: ['a', 'b', 'c'].filter(id => id !== first) }
  }

  test('that can send but not receive is replaced', () => {
    const { world, first, others } = led()
    for (const id of others) world.cuts.add(`${id}>${first}`)
    world.settle(6000)
    expect(world.leader?.id).not.toBe(first)
    expect(world.leader).toBeDefined()
  })

  test('transfers leadership without an election timeout', () => {
    const { world, others } = led()
    const [heir = ''] = others
    world.leader?.raft.transferLeadership(heir)
    world.settle(100)
    expect(world.leader?.id).toBe(heir)
  })

  test('confirms reads only while it leads', () => {
    const { world, first, others } = led()
    const { raft } = world.of(first)
    for (const id of others) world.cuts.add(`${id}>${first}`).add(`${first}>${id}`)
    expect(raft.read()).toBeDefined()
    expect(raft.take()?.reads).toEqual([])
    world.settle(5000)
    expect(raft.read()).toBeUndefined()
  })

  test('is not disrupted by a removed voter', () => {
    const { world, first, others } = led()
    const [gone = '', left = ''] = others
    const { raft } = world.of(first)
    expect(raft.changeVoters({ voters: [first, left], learners: [] })).toBeUndefined()
    world.cuts.add(`${first}>${gone}`)
    world.turn(world.of(first))
    const { term } = raft
    world.settle(20_000)
    expect(world.leader?.id).toBe(first)
    expect(raft.term).toBe(term)
  })

  test('changes one voter at a time and never removes itself', () => {
    const { world, first, others } = led()
    const { raft } = world.of(first)
    expect(raft.changeVoters({ voters: others, learners: [] })).toMatch(/transfer leadership/)
    expect(raft.changeVoters({ voters: [first], learners: [] })).toMatch(/only one Raft member/)
    expect(raft.changeVoters({ voters: [first, ...others, 'd'], learners: [] })).toBeUndefined()
    expect(raft.changeVoters({ voters: [first, ...others], learners: [] })).toMatch(/not committed/)
  })
})

test('a group grows from one voter to three in one change and survives the loss of the first', () => {
  const world = new World(2, { voters: ['a'], learners: ['b', 'c'] })
  world.settle(3000)
  world.propose()
  world.settle(300)
  expect(world.of('a').raft.changeVoters(THREE)).toBeUndefined()
  world.settle(300)
  world.crash(world.of('a'))
  world.settle(5000)
  expect(world.leader).toBeDefined()
})

test('a sole voter that crashes before persisting new voters remains the only possible leader', () => {
  const world = new World(2, ONE)
  world.settle(3000)
  world.propose()
  world.settle(300)
  const first = world.of('a')
  first.raft.changeVoters(THREE)
  world.turn(first)
  while (world.net.length > 0) world.deliver()
  for (const id of ['b', 'c']) while (world.of(id).writing.length > 0) world.sync(world.of(id))
  world.crash(first)
  for (const id of ['b', 'c']) world.of(id).raft.reportUnreachable('a')
  world.settle(2000)
  expect(world.leader).toBeUndefined()
  world.boot(first)
  world.settle(5000)
  expect(world.leader?.id).toBe('a')
})

test('a learner votes even before it learns of its promotion', () => {
  const world = new World(4, { voters: ['a', 'b'], learners: ['c'] }, [])
  world.settle(5000)
  const first = world.leader?.id as string
  const other = first === 'a' ? 'b' : 'a'
  world.cuts.add(`${first}>c`)
  expect(world.of(first).raft.changeVoters(THREE)).toBeUndefined()
  world.settle(60)
  world.crash(world.of(first))
  world.settle(8000)
  expect(world.leader?.id).toBe(other)
})

test('a delayed pre-vote for an earlier term starts no election', () => {
  const world = new World(1, THREE)
  world.settle(5000)
  const { raft } = world.up.find(each => each !== world.leader)
  const { term, nextAt } = raft
  for (let now = nextAt - 100; raft.role !== 'trial'; now += 10) raft.tick(now)
  raft.receive(world.leader.id, { type: 'vote', term, trial: true, granted: true })
  expect(raft).toMatchObject({ role: 'trial', term })
  raft.receive(world.leader.id, { type: 'vote', term: term + 1, trial: true, granted: true })
  expect(raft).toMatchObject({ role: 'candidate', term: term + 1 })
})

test('a member that returns with a higher term rejoins the group', () => {
  const world = new World(5, THREE)
  world.settle(5000)
  const first = world.leader?.id as string
  const [away = '', other = ''] = ['a', 'b', 'c'].filter(id => id !== first)
  const member = world.of(away)
  while (member.writing.length > 0) world.sync(member)
  member.disk = { ...member.disk, state: { term: 50, vote: undefined } }
  world.crash(member)
  world.boot(member)
  world.crash(world.of(other))
  world.settle(8000)
  world.propose()
  world.settle(500)
  expect(member.raft.commit).toBe(world.leader?.raft.commit)
})

/** Figure 8 of the paper: replication to a majority does not by itself commit an entry of an older term. */
test('a leader commits only entries of its own term by counting replicas', () => {
  for (let seed = 1; seed <= 300; seed++) explore(seed, { crashes: 0.25, moves: 0, loss: 0.3 })
})

interface Mood {
  readonly crashes: number
  readonly moves: number
  readonly loss: number
  /** The initial voters and learners. The default is three voters. */
  readonly first?: Voters
}

/** Runs random events and faults, then removes the faults and checks that the group commits again. */
function explore(seed: number, mood: Mood, mistake?: World['mistake']): World {
  const { crashes, moves, loss, first = THREE } = mood
  const all = ['a', 'b', 'c', 'd', 'e']
  const world = new World(seed, first, ['d', 'e'])
  world.mistake = mistake
  const chance = (share: number): boolean => world.random.float() < share
  const pick = <T>(list: readonly T[]): T => list[Math.floor(world.random.float() * list.length)] as T
  for (let step = 0; step < 600; step++) {
    const member = world.of(pick(all))
    const what = world.random.float()
    if (what < 0.5 && world.net.length > 0) {
      const at = Math.floor(world.random.float() * Math.min(8, world.net.length))
      const sent = world.net[at]
      if (chance(loss)) world.net.splice(at, 1)
      else {
        if (sent !== undefined && chance(0.1)) world.net.push(sent)
        world.deliver(at)
      }
    } else if (what < 0.75) {
      world.now += world.random.float() * 300
      if (member.isUp) world.tick(member)
    } else if (what < 0.9) {
      if (member.isUp) world.sync(member)
    } else if (what < 0.95) world.propose()
    else if (chance(crashes)) member.isUp ? world.crash(member) : world.boot(member)
    else if (chance(moves)) {
      const { leader } = world
      const { voters = [], learners = [] } = leader?.raft.log.voters ?? {}
      const id = pick(all)
      const isAlone = voters.length === 1 && learners.length > 0
      const changed = voters.includes(id) ? voters.filter(each => each !== id) : [...voters, id]
      const next = isAlone ? [...voters, ...learners] : changed
      if (next.length >= 2)
        leader?.raft.changeVoters({ voters: next, learners: learners.filter(each => each !== id) })
      if (leader !== undefined) world.turn(leader)
      // Crash the leader before it persists the change.
      if (leader !== undefined && chance(crashes / 2)) {
        world.crash(leader)
        world.settle(world.random.float() * 3000)
      }
    } else if (chance(0.2) && member.isUp) world.compact(member)
    else if (chance(0.1)) world.leader?.raft.transferLeadership(pick(all))
  }
  for (const member of world.members.values()) if (!member.isUp) world.boot(member)
  world.settle(12_000)
  const before = world.committed.size
  world.propose()
  world.settle(1000)
  if (world.committed.size <= before) throw new Error(`seed ${seed}: after the heal nothing is committed`)
  return world
}

test.each<[string, Mood]>([
  ['crashes', { crashes: 0.5, moves: 0.1, loss: 0.1 }],
  ['changes of voters', { crashes: 0.2, moves: 0.9, loss: 0.1 }],
  ['both, over a bad network', { crashes: 0.4, moves: 0.6, loss: 0.5 }],
  ['one voter that becomes three', { crashes: 0.6, moves: 0.9, loss: 0.1, first: ONE }],
])('Raft invariants hold under random faults: %s', (_, mood) => {
  for (let seed = 1; seed <= 200; seed++) {
    try {
      explore(seed, mood)
    } catch (error) {
      throw new Error(`seed ${seed}: ${String(error)}`, { cause: error })
    }
  }
})

describe('the invariant checks detect a host that', () => {
  test.each(['answers before the sync', 'forgets its vote'] as const)('%s', mistake => {
    const broken = Array.from({ length: 3000 }, (_, i) => i + 1).find(seed => {
      try {
        explore(seed, { crashes: 1, moves: 0, loss: 0.2 }, mistake)
        return false
      } catch {
        return true
      }
    })
    expect(broken).toBeDefined()
  })
})

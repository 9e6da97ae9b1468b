/**
 * Tests individual rules of the Raft paper (sections 5.3 and 5.4), and scenarios that caused bugs in other libraries.
 * Most tests feed messages directly to one member.
 */

import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../sim/seeded-random.ts'
import { RaftLog } from '../../../../src/protocols/consensus/raft/log.ts'
import type { Entry, RaftMessage, Voters } from '../../../../src/protocols/consensus/raft/messages.ts'
import type { RaftOutput } from '../../../../src/protocols/consensus/raft/output.ts'
import { Raft } from '../../../../src/protocols/consensus/raft/raft.ts'
import { OPTIONS, World } from './world.ts'

const THREE: Voters = { voters: ['a', 'b', 'c'], learners: [] }

/** Entries of these terms, from index 1 on. */
function entriesOf(...terms: readonly number[]): Entry[] {
  return terms.map(term => ({ term, kind: 'data', data: Buffer.from(`of ${term}`) }))
}

interface Start {
  readonly terms?: readonly number[]
  readonly term?: number
  readonly commit?: number
  readonly voters?: Voters
}

function memberA({ terms = [], term = Math.max(0, ...terms), commit = 0, voters = THREE }: Start = {}): Raft {
  const log = new RaftLog({ index: 0, term: 0, voters }, entriesOf(...terms))
  const known = { log, state: { term, vote: undefined }, applied: commit, now: 0 }
  return new Raft('a', known, OPTIONS, new SeededRandom(1))
}

/** Syncs every pending output and returns the outgoing messages. */
function saidBy(raft: Raft): Array<{ to: string; message: RaftMessage }> {
  const said: Array<{ to: string; message: RaftMessage }> = []
  for (let output = raft.take(); output !== undefined; output = raft.take()) {
    said.push(...output.messages, ...output.afterSync)
    raft.synced(output.number)
  }
  return said
}

const termsOf = (raft: Raft): number[] => raft.log.entries.map(({ term }) => term)

/** Elects the member as leader of the next term. */
function leads(raft: Raft): void {
  const others = raft.log.voters.voters.filter(id => id !== 'a')
  raft.reportUnreachable(undefined)
  raft.tick(1)
  saidBy(raft)
  for (const trial of [true, false]) {
    const term = trial ? raft.term + 1 : raft.term
    for (const id of others) raft.receive(id, { type: 'vote', term, trial, granted: true })
    saidBy(raft)
  }
  expect(raft.role).toBe('leader')
}

const append = (
  term: number,
  index: number,
  before: number,
  entries: readonly Entry[],
  commit = 0,
): RaftMessage => ({ type: 'append', term, index, before, entries, commit, round: 0 })
const ack = (term: number, index: number): RaftMessage => ({
  type: 'ack',
  term,
  ok: true,
  index,
  hint: 0,
  round: 0,
})

describe('a vote', () => {
  test.each([
    { own: [1], lastTerm: 1, last: 1, granted: true },
    { own: [1], lastTerm: 1, last: 2, granted: true },
    { own: [1, 1], lastTerm: 1, last: 1, granted: false },
    { own: [1, 1], lastTerm: 2, last: 1, granted: true },
    { own: [2], lastTerm: 1, last: 5, granted: false },
    { own: [1, 2], lastTerm: 2, last: 2, granted: true },
  ])('from log terms $own for a candidate with term $lastTerm at index $last is granted: $granted', each => {
    for (const trial of [true, false]) {
      const raft = memberA({ terms: each.own })
      raft.receive('b', {
        type: 'ask',
        term: 3,
        trial,
        handed: false,
        last: each.last,
        lastTerm: each.lastTerm,
      })
      expect(saidBy(raft)).toMatchObject([{ to: 'b', message: { type: 'vote', granted: each.granted } }])
      // A pre-vote does not change the term.
      expect(raft.term).toBe(trial ? Math.max(...each.own) : 3)
    }
  })

  test('goes to only one candidate per term, which may ask again', () => {
    const raft = memberA()
    const ask = { type: 'ask', term: 1, trial: false, handed: false, last: 0, lastTerm: 0 } as const
    const votes = ['b', 'c', 'b'].flatMap(from => {
      raft.receive(from, ask)
      return saidBy(raft).map(({ message }) => message.type === 'vote' && message.granted)
    })
    expect(votes).toEqual([true, false, true])
  })
})

describe('a follower', () => {
  test.each([
    { what: 'an entry that is committed', index: 1, before: 1, ok: true },
    { what: 'one that is not yet', index: 2, before: 2, ok: true },
    { what: 'one of another term', index: 2, before: 1, ok: false },
    { what: 'one that it lacks', index: 3, before: 3, ok: false },
  ])('accepts an append after $what: $ok', ({ index, before, ok }) => {
    const raft = memberA({ terms: [1, 2], commit: 1, term: 3 })
    raft.receive('b', append(3, index, before, []))
    expect(saidBy(raft)).toMatchObject([{ to: 'b', message: { type: 'ack', ok, index } }])
  })

  test.each([
    { index: 2, before: 2, sent: [3], left: [1, 2, 3] },
    { index: 1, before: 1, sent: [3, 4], left: [1, 3, 4] },
    // A stale append must not truncate matching entries.
    { index: 0, before: 0, sent: [1], left: [1, 2] },
    { index: 0, before: 0, sent: [3], left: [3] },
  ])(
    'with log terms 1, 2 that receives $sent after index $index ends with $left',
    ({ index, before, sent, left }) => {
      const raft = memberA({ terms: [1, 2], term: 4 })
      raft.receive('b', append(4, index, before, entriesOf(...sent)))
      expect(termsOf(raft)).toEqual(left)
    },
  )

  test('commits only up to the last index known to match the leader', () => {
    const raft = memberA({ terms: [1, 1, 1], term: 2 })
    raft.receive('b', append(2, 1, 1, [], 3))
    expect(raft.commit).toBe(1)
  })

  test("waits for an entry's own disk sync, not that of an overwritten entry", () => {
    const raft = memberA()
    const writing: RaftOutput[] = []
    const turn = (): void => {
      for (let output = raft.take(); output !== undefined; output = raft.take()) writing.push(output)
    }
    // The leader of term 1, then that of term 2, then one that has the first entry again.
    raft.receive('b', append(1, 0, 0, entriesOf(1)))
    turn()
    raft.receive('c', append(2, 0, 0, entriesOf(2)))
    turn()
    raft.receive('b', append(3, 0, 0, entriesOf(1), 1))
    turn()
    const given = (): number => writing.reduce((sum, { committed }) => sum + committed.length, 0)
    const [first, second, third] = writing as [RaftOutput, RaftOutput, RaftOutput]
    for (const { number } of [first, second]) {
      raft.synced(number)
      turn()
      expect(given()).toBe(0)
    }
    raft.synced(third.number)
    turn()
    expect(given()).toBe(1)
  })
})

describe('a snapshot replaces the log', () => {
  const base = { index: 2, term: 1, voters: THREE }

  test('even if the term changed while the snapshot was written', () => {
    const raft = memberA({ terms: [1] })
    raft.receive('b', { type: 'newer', term: 2 })
    raft.restore('b', 1, base)
    expect([raft.term, raft.commit, raft.log.base.index]).toEqual([2, 2, 2])
  })

  test('and later entries are rewritten, even if they were committed meanwhile', () => {
    const raft = memberA({ terms: [1, 1, 1] })
    raft.receive('b', append(1, 3, 1, [], 3))
    raft.restore('b', 1, base)
    const output = raft.take()
    expect(output).toMatchObject({ from: 3, entries: [{ term: 1 }], committed: [] })
    raft.synced(output?.number ?? 0)
    expect(raft.take()).toMatchObject({ committedFrom: 3, committed: [{ term: 1 }] })
  })
})

describe('a leader', () => {
  test.each([
    { size: 1, acks: 0, isCommitted: true },
    { size: 3, acks: 0, isCommitted: false },
    { size: 3, acks: 1, isCommitted: true },
    { size: 5, acks: 1, isCommitted: false },
    { size: 5, acks: 2, isCommitted: true },
  ])('of $size voters with $acks acks commits: $isCommitted', ({ size, acks, isCommitted }) => {
    const voters = ['a', 'b', 'c', 'd', 'e'].slice(0, size)
    const raft = memberA({ voters: { voters, learners: [] } })
    leads(raft)
    const index = raft.propose(Buffer.from('x')) as number
    saidBy(raft)
    for (const id of voters.slice(1, 1 + acks)) raft.receive(id, ack(raft.term, index))
    saidBy(raft)
    expect(raft.commit >= index).toBe(isCommitted)
  })

  test('commits entries of earlier terms only with an entry of its own term', () => {
    const raft = memberA({ terms: [1, 2] })
    leads(raft)
    const commits = [1, 2, 3].map(index => {
      raft.receive('b', ack(raft.term, index))
      saidBy(raft)
      return raft.commit
    })
    expect(commits).toEqual([0, 0, 3])
  })

  // Figure 7 of the paper.
  test.each([
    ['lacks the last entry', [1, 1, 1, 4, 4, 5, 5, 6, 6]],
    ['lacks many', [1, 1, 1, 4]],
    ['has one more', [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6]],
    ['has more, of a later term', [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7]],
    ['has others, and lacks some', [1, 1, 1, 4, 4, 4, 4]],
    ['has others of old terms', [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3]],
  ])('repairs a follower log that %s', (_, terms) => {
    const world = new World(1, THREE)
    const keeps = (id: string, list: readonly number[]): void => {
      const member = world.of(id)
      member.disk = { ...member.disk, state: { term: 7, vote: undefined }, entries: entriesOf(...list) }
      world.boot(member)
    }
    keeps('a', [1, 1, 1, 4, 4, 5, 5, 6, 6, 6])
    keeps('b', terms)
    // b may have the longest log, so exclude it from the election.
    for (const to of ['a', 'c']) world.cuts.add(`b>${to}`)
    world.settle(8000)
    expect(world.leader?.id).toBe('a')
    world.cuts.clear()
    world.settle(3000)
    world.propose()
    world.settle(1000)
    expect(termsOf(world.of('b').raft)).toEqual(termsOf(world.of('a').raft))
  })

  test('of two voters steps down when the other crashes, and the group recovers when it returns', () => {
    const world = new World(1, { voters: ['a', 'b'], learners: [] })
    world.settle(5000)
    const other = world.up.find(({ id }) => id !== world.leader?.id)
    if (other === undefined) throw new Error('nobody leads')
    world.crash(other)
    world.settle(2500)
    expect(world.leader).toBeUndefined()
    world.boot(other)
    world.settle(6000)
    expect(world.leader).toBeDefined()
  })

  test('catches up the target before a leadership transfer, and rejects proposals meanwhile', () => {
    const world = new World(1, THREE)
    world.settle(5000)
    const { leader } = world
    if (leader === undefined) throw new Error('nobody leads')
    const heir = ['a', 'b', 'c'].find(id => id !== leader.id) as string
    world.cuts.add(`${leader.id}>${heir}`)
    for (let i = 0; i < 3; i++) world.propose()
    world.settle(100)
    world.cuts.clear()
    leader.raft.transferLeadership(heir)
    expect(leader.raft.propose(Buffer.from('late'))).toBeUndefined()
    world.settle(300)
    expect(world.leader?.id).toBe(heir)
    expect(world.of(heir).raft.commit).toBeGreaterThan(3)
  })

  test('accepts proposals again if a leadership transfer fails', () => {
    const world = new World(1, THREE)
    world.settle(5000)
    const { leader } = world
    if (leader === undefined) throw new Error('nobody leads')
    const heir = ['a', 'b', 'c'].find(id => id !== leader.id) as string
    world.crash(world.of(heir))
    leader.raft.transferLeadership(heir)
    world.settle(1500)
    expect(leader.raft.propose(Buffer.from('x'))).toBeDefined()
  })

  test('resends lost entries after the next heartbeat', () => {
    const world = new World(1, THREE)
    world.settle(5000)
    const first = world.leader?.id as string
    world.propose()
    world.net = []
    world.settle(3 * OPTIONS.heartbeatMs)
    expect(world.leader?.id).toBe(first)
    for (const { raft } of world.up) expect(raft.commit).toBe(world.leader?.raft.log.last)
  })
})

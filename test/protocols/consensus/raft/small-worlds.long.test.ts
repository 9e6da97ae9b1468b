/**
 * Exhaustively explores a three-member group up to a fixed depth, with two proposals, one voter change and one restart.
 * Messages can be reordered, lost or duplicated. To go deeper, run `RAFT_DEPTH=8 npx vitest run
 * test/protocols/consensus/raft/small-worlds.long.test.ts`.
 */

import { expect, test } from 'vitest'
import { World } from './world.ts'

const DEPTH = Number(process.env.RAFT_DEPTH ?? 5)
const IDS = ['a', 'b', 'c']

/** How many more times each event may occur in one history. */
interface Left {
  readonly timeouts: number
  readonly proposals: number
  readonly restarts: number
  readonly changes: number
  readonly copies: number
}
const LEFT: Left = { timeouts: 2, proposals: 2, restarts: 1, changes: 1, copies: 1 }

type Event = readonly [what: keyof Left | 'deliver' | 'sync', which: number]

class Small extends World {
  left = LEFT
  readonly clocks = new Map(IDS.map(id => [id, 0]))

  constructor() {
    super(1, { voters: IDS, learners: [] })
    // Start with an elected leader whose first entry is in flight.
    this.#timeout('a')
    while (this.of('a').raft.role !== 'leader') {
      for (const member of this.up) this.sync(member)
      this.deliver()
    }
  }

  events(): Event[] {
    const events: Event[] = []
    const seen = new Set<string>()
    for (const [i, sent] of this.net.entries()) {
      const text = JSON.stringify(sent)
      if (seen.has(text)) continue
      seen.add(text)
      events.push(['deliver', i])
      if (this.left.copies > 0) events.push(['copies', i])
    }
    for (const [i, id] of IDS.entries()) {
      if (this.of(id).writing.length > 0) events.push(['sync', i])
      if (this.left.timeouts > 0 && this.of(id).raft.role !== 'leader') events.push(['timeouts', i])
      if (this.left.restarts > 0) events.push(['restarts', i])
      if (this.left.proposals > 0 && this.of(id).raft.role === 'leader') events.push(['proposals', i])
      if (this.left.changes > 0 && this.of(id).raft.isReadyLeader) events.push(['changes', i])
    }
    return events
  }

  act([what, which]: Event): void {
    if (what !== 'deliver' && what !== 'sync') this.left = { ...this.left, [what]: this.left[what] - 1 }
    const member = this.of(IDS[which] ?? 'a')
    if (what === 'deliver') this.deliver(which)
    else if (what === 'copies') {
      this.net.push(this.net[which] as (typeof this.net)[number])
      this.deliver(which)
    } else if (what === 'sync') this.sync(member)
    else if (what === 'timeouts') this.#timeout(member.id)
    else if (what === 'restarts') {
      this.crash(member)
      this.boot(member)
      member.raft.tick(this.clocks.get(member.id) as number)
    } else if (what === 'proposals') member.raft.propose(Buffer.from(`x${this.left.proposals}`))
    else
      member.raft.changeVoters({
        voters: IDS.filter((id, i) => i === which || id !== IDS[(which + 1) % 3]),
        learners: [],
      })
    this.turn(member)
  }

  /** Advances the member's clock until it starts an election. */
  #timeout(id: string): void {
    const { raft } = this.of(id)
    const { term } = raft
    for (let i = 0; i < 9 && raft.role === 'follower' && raft.term === term; i++) {
      const now = (this.clocks.get(id) as number) + 400
      this.clocks.set(id, now)
      raft.tick(now)
    }
    this.turn(this.of(id))
  }

  get print(): string {
    const members = IDS.map(id => [this.of(id).raft.describe(), this.of(id).writing, this.of(id).disk])
    return JSON.stringify([members, this.net.map(sent => JSON.stringify(sent)).sort(), this.left])
  }
}

function worldAfter(events: readonly Event[]): Small {
  const world = new Small()
  for (const event of events) world.act(event)
  return world
}

test(`Raft invariants hold in every history of ${DEPTH} events`, () => {
  const seen = new Set<string>()
  let histories: Event[][] = [[]]
  for (let depth = 0; depth < DEPTH; depth++) {
    const next: Event[][] = []
    for (const history of histories) {
      for (const event of worldAfter(history).events()) {
        const longer = [...history, event]
        const { print } = worldAfter(longer)
        if (seen.has(print)) continue
        seen.add(print)
        next.push(longer)
      }
    }
    histories = next
  }
  expect(seen.size).toBeGreaterThan(100)
})

/**
 * Randomly explores bootstrap Paxos with competing proposers, restarts, and lost, duplicated or reordered messages. At
 * most one value may be decided. The explorer must also detect injected bugs.
 */

import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import {
  type BootstrapDecision,
  type BootstrapEffect,
  type BootstrapMessage,
  BootstrapPaxos,
  type BootstrapState,
  compareBallots,
} from '../../../src/protocols/membership/bootstrap-paxos.ts'
import { EXPECTED_MEMBERS_MAX } from '../../../src/protocols/membership/member-codec.ts'
import { recordOf, storeId } from '../../support/membership.ts'

type Bug = 'none' | 'forgets promises' | 'forgets acceptances' | 'own value always' | 'counts wiped stores'

interface Flight {
  readonly from: number
  readonly to: number
  readonly message: BootstrapMessage
}

class Explorer {
  readonly random: SeededRandom
  readonly count: number
  readonly expect: number
  readonly bug: Bug
  readonly machines: BootstrapPaxos[] = []
  readonly disks: Array<BootstrapState | undefined> = []
  ids: number[]
  flights: Flight[] = []
  readonly decided = new Map<string, number>()
  proposals = 0

  constructor(seed: number, count: number, bug: Bug, expect = Math.floor(count / 2) + 1) {
    this.random = new SeededRandom(`${bug}/${count}/${seed}`)
    this.count = count
    this.expect = expect
    this.bug = bug
    this.ids = Array.from({ length: count }, (_, i) => i)
    for (let i = 0; i < count; i++) this.restart(i)
  }

  run(steps: number): void {
    for (let step = 0; step < steps; step++) {
      const dice = this.random.float()
      if (dice < 0.08) this.propose(this.below(this.count))
      else if (dice < 0.12) this.restart(this.below(this.count))
      else if (this.flights.length > 0) this.deliver()
    }
  }

  propose(i: number): void {
    this.proposals++
    const machine = this.machines[i]!
    const meshId = String(this.proposals).padStart(32, '0')
    const founders = Array.from({ length: this.expect }, (_, k) => recordOf(k))
    const value: BootstrapDecision = { meshId, expect: this.expect, ranges: 16, replicas: 3, founders }
    this.act(i, machine.propose(value))
  }

  deliver(): void {
    const at = this.below(this.flights.length)
    const flight = this.flights[at]!
    const dice = this.random.float()
    // The message is lost, delivered once, or delivered and left in flight as a duplicate.
    if (dice < 0.8) this.flights.splice(at, 1)
    if (dice < 0.15) return
    let { message } = flight
    if (this.bug === 'own value always' && message.type === 'promise')
      message = { ...message, accepted: undefined }
    this.act(flight.to, this.machines[flight.to]!.receive(storeId(flight.from), message))
    if (this.flights.length > 60) this.flights = this.flights.slice(-60)
  }

  /** A crash may come before the sync, or after it and before some of the sends. */
  act(i: number, effects: readonly BootstrapEffect[]): void {
    const crash = this.random.float() < 0.06
    const synced = !crash || this.random.float() < 0.5
    if (effects.some(({ type }) => type === 'persist') && synced) this.disks[i] = this.kept(i)
    if (!synced) return this.restart(i)
    for (const effect of effects) {
      if (crash && this.random.float() < 0.3) break
      if (effect.type === 'decided')
        this.decided.set(effect.value.meshId, (this.decided.get(effect.value.meshId) ?? 0) + 1)
      if (effect.type === 'send')
        this.flights.push({ from: i, to: this.indexOf(effect.to), message: effect.message })
      if (effect.type === 'broadcast') {
        for (let to = 0; to < this.count; to++)
          if (to !== i) this.flights.push({ from: i, to, message: effect.message })
      }
    }
    if (crash) this.restart(i)
  }

  kept(i: number): BootstrapState {
    const { state } = this.machines[i]!
    if (this.bug === 'forgets promises') return { ...state, promised: state.accepted?.ballot }
    if (this.bug === 'forgets acceptances') return { ...state, accepted: undefined }
    return state
  }

  restart(i: number): void {
    // A wiped member reuses its old ID, which violates F2.
    if (this.bug === 'counts wiped stores' && this.random.float() < 0.5) this.disks[i] = undefined
    this.machines[i] = new BootstrapPaxos(storeId(i), this.expect, this.disks[i])
    // Two disjoint groups of `expect` members are safe only if the members know of each other.
    if (this.count >= 2 * this.expect) for (const id of this.ids) this.machines[i].addParticipant(storeId(id))
  }

  indexOf(store: string): number {
    return this.ids.findIndex(id => storeId(id) === store)
  }

  below(bound: number): number {
    return Math.floor(this.random.float() * bound)
  }
}

test('at most one mesh is decided under lost, repeated and reordered messages and restarts', () => {
  let decided = 0
  let again = 0
  for (let seed = 0; seed < 3000; seed++) {
    const explorer = new Explorer(seed, 2 + (seed % 4), 'none')
    explorer.run(150)
    expect(explorer.decided.size, `seed ${seed}`).toBeLessThanOrEqual(1)
    decided += explorer.decided.size
    if ([...explorer.decided.values()].some(times => times > 1)) again++
  }
  // The explorer makes progress: most runs decide, and many decide the same again.
  expect(decided).toBeGreaterThan(1500)
  expect(again).toBeGreaterThan(500)
})

test('at most one mesh is decided among twice the expected members, or more (F3)', () => {
  let decided = 0
  for (let seed = 0; seed < 1000; seed++) {
    const explorer = new Explorer(seed, 4 + (seed % 2), 'none', 2)
    explorer.run(200)
    expect(explorer.decided.size, `seed ${seed}`).toBeLessThanOrEqual(1)
    decided += explorer.decided.size
  }
  expect(decided).toBeGreaterThan(200)
})

for (const bug of [
  'forgets promises',
  'forgets acceptances',
  'own value always',
  'counts wiped stores',
] as const) {
  test(`the explorer detects the injected Paxos bug: ${bug}`, () => {
    let caught = false
    for (let seed = 0; seed < 3000 && !caught; seed++) {
      const explorer = new Explorer(seed, 3, bug)
      explorer.run(150)
      caught = explorer.decided.size > 1
    }
    expect(caught).toBe(true)
  })
}

test('a member that sees too many fresh members stops participating, even after a restart', () => {
  const machine = new BootstrapPaxos(storeId(1), 2)
  machine.receive(storeId(2), {
    type: 'prepare',
    ballot: { counter: 1, store: storeId(2) },
    expect: 2,
    seen: [],
  })
  expect(machine.hasPromised).toBe(true)
  const late: BootstrapMessage = {
    type: 'prepare',
    ballot: { counter: 2, store: storeId(3) },
    expect: 2,
    seen: Array.from({ length: EXPECTED_MEMBERS_MAX }, (_, i) => storeId(2 + i)),
  }
  expect(machine.receive(storeId(3), late)).toEqual([{ type: 'persist' }])
  expect(machine.hasTooManyParticipants).toBe(true)
  const restarted = new BootstrapPaxos(storeId(1), 2, machine.state)
  const again: BootstrapMessage = {
    type: 'prepare',
    ballot: { counter: 3, store: storeId(2) },
    expect: 2,
    seen: [],
  }
  expect(restarted.receive(storeId(2), again)).toEqual([{ type: 'persist' }])
  expect(restarted.state.promised?.counter).toBe(1)
})

test('a message propagates the fresh members that its sender has seen', () => {
  const machine = new BootstrapPaxos(storeId(1), 2)
  const seen = [storeId(2), storeId(3), storeId(4)]
  machine.receive(storeId(2), { type: 'prepare', ballot: { counter: 1, store: storeId(2) }, expect: 2, seen })
  expect(machine.quorum).toBe(3)
  expect(new BootstrapPaxos(storeId(1), 2, machine.state).quorum).toBe(3)
})

test("a prepare with a different expect or another member's ballot is ignored", () => {
  const machine = new BootstrapPaxos(storeId(1), 3)
  const ballot = { counter: 1, store: storeId(2) }
  expect(machine.receive(storeId(2), { type: 'prepare', ballot, expect: 2, seen: [] })).toEqual([])
  expect(machine.receive(storeId(3), { type: 'prepare', ballot, expect: 3, seen: [] })).toEqual([])
  expect(machine.hasPromised).toBe(false)
})

test('ballots are ordered by counter and then by member ID', () => {
  const [a, b, c] = [
    { counter: 1, store: storeId(9) },
    { counter: 2, store: storeId(1) },
    { counter: 2, store: storeId(2) },
  ] as const
  expect([c, a, b].sort(compareBallots)).toEqual([a, b, c])
  expect(compareBallots(a, { ...a })).toBe(0)
})

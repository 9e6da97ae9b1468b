import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import {
  type GroupMember,
  isAtTarget,
  nextVoterStep,
  targetVoters,
} from '../../../src/protocols/consensus/voter-selection.ts'

type GroupState = Parameters<typeof targetVoters>[0]

function randomGroup(seed: number): GroupState {
  const random = new SeededRandom(seed)
  const pick = <T>(...values: T[]): T => values[Math.floor(random.float() * values.length)] as T
  const members = Array.from({ length: pick(2, 3, 4, 5, 6, 9) }, (_, i): GroupMember => {
    const isLive = i === 0 || pick(true, true, true, false)
    const retirement = isLive
      ? pick(undefined, undefined, undefined, 'stopping' as const, 'leaving' as const)
      : undefined
    const isGone = !isLive && pick(true, false)
    return {
      store: `${pick(...'pqrs')}${i}`,
      boot: 1,
      zone: pick(...'aabc'),
      isLive,
      isConnected: isLive,
      isGone,
      retirement,
    }
  })
  const voters = members.slice(0, pick(1, 2, 3, 3, 4, 5)).map(({ store }) => store)
  return {
    voters: [...voters, ...pick([], [], ['removed'])],
    learners: [],
    leader: voters[0],
    members,
    replicas: pick(3, 5),
  }
}

const votersOf = ({ members, voters }: GroupState) => members.filter(({ store }) => voters.includes(store))
const hasQuorum = (state: GroupState) =>
  2 * votersOf(state).filter(({ isLive }) => isLive).length > state.voters.length
const isAvailable = ({ isLive, retirement }: GroupMember) => isLive && retirement === undefined
const zoneCount = (members: readonly GroupMember[]) => new Set(members.map(({ zone }) => zone)).size

test('a group with a quorum reaches its target in legal steps, and never loses the quorum', () => {
  let stepCount = 0
  for (let seed = 1; seed <= 3000; seed++) {
    let state = randomGroup(seed)
    const available = state.members.filter(isAvailable)
    if (!hasQuorum(state) || available.length === 0) continue
    const label = JSON.stringify(state)
    for (let i = 0; i < 20; i++, stepCount++) {
      const step = nextVoterStep(state, targetVoters(state), () => true)
      if (step === undefined) break
      const before = new Set(state.voters)
      state = { ...state, ...('change' in step ? step.change : { leader: step.transferTo }) }
      const changed = [...before, ...state.voters].filter(id => before.has(id) !== state.voters.includes(id))
      const isLegal =
        (before.size === 1 || changed.length <= 1) && state.voters.includes(state.leader as string)
      expect(isLegal && hasQuorum(state), label).toBe(true)
    }
    expect(isAtTarget(state, targetVoters(state)), label).toBe(true)
    const chosen = votersOf(state)
    expect(
      chosen.some(({ retirement }) => retirement === 'leaving'),
      label,
    ).toBe(false)
    expect(zoneCount(chosen.filter(isAvailable)), label).toBe(Math.min(chosen.length, zoneCount(available)))
    const stayingCount = state.members.filter(({ retirement }) => retirement !== 'leaving').length
    if (stayingCount >= 3 && available.length >= 2) expect([3, 5], label).toContain(chosen.length)
  }
  expect(stepCount).toBeGreaterThan(3000)
})

test.each([
  ['aaaa', 3, 3],
  ['aaaaa', 3, 5],
  ['aaaaa', 1, 3],
  ['aaabbc', 3, 5],
  ['aaaabc', 3, 3],
])('members in the zones %s with %i replicas have %i voters', (zones, replicas, count) => {
  const live = { boot: 1, isLive: true, isConnected: true, isGone: false }
  const members = [...zones].map((zone, i) => ({ ...live, store: `${i}`, zone }))
  expect(targetVoters({ voters: ['0'], learners: [], leader: '0', members, replicas })).toHaveLength(count)
})

test('a leader that is no longer a voter hands over to a voter', () => {
  const members = [...'abc'].map(store => ({
    store,
    boot: 1,
    zone: '',
    isLive: true,
    isGone: false,
    isConnected: true,
  }))
  const state = { voters: ['b'], learners: [], leader: 'a', members, replicas: 3 }
  expect(nextVoterStep(state, targetVoters(state), () => true)).toEqual({ transferTo: 'b' })
})

import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import type { BootstrapMessage } from '../../../src/protocols/membership/bootstrap-paxos.ts'
import { Bootstrapper } from '../../../src/protocols/membership/bootstrapper.ts'
import type { Members } from '../../../src/protocols/membership/members.ts'
import { Peers } from '../../../src/protocols/membership/peers.ts'
import { MembershipDisk } from '../../../src/protocols/membership/persistence.ts'
import { TIMINGS } from '../../../src/protocols/membership/timings.ts'
import { recordOf, storeId } from '../../support/membership.ts'

/** Creates the bootstrapper for one of three members. The test controls when its disk syncs. */
function bench() {
  const sights = { mayFound: true }
  const sent: BootstrapMessage[] = []
  const syncs: Array<() => void> = []
  let writes = 0
  const store = {
    getMany: async () => [],
    cursor: () => ({ next: async () => [], close: async () => {} }),
    write: () => {
      writes++
      return new Promise<void>(resolve => syncs.push(resolve))
    },
  }
  const disk = new MembershipDisk(store, error => {
    throw error
  })
  const peers = new Peers({ self: 'n1', connect: () => {}, forget: () => {} })
  for (const number of [2, 3]) {
    const peer = peers.connected(`n${number}`, undefined, 0)
    const record = recordOf(number)
    peers.recordHello(
      peer,
      {
        type: 'hello',
        role: 'node',
        seen: true,
        want: false,
        admitted: false,
        record,
        startSeq: 0,
        journalSeq: 0,
        starts: [],
        expect: 3,
        viewId: '0'.repeat(16),
        fresh: [],
      },
      undefined,
    )
  }
  const decided: string[] = []
  const founder = new Bootstrapper(
    {
      random: new SeededRandom('founder'),
      // The bootstrapper reads only the local member record.
      members: { own: recordOf(1) } as Members,
      peers,
      disk,
      search: { mayBootstrap: () => sights.mayFound },
      send: (_node, message) => sent.push(message),
    },
    { self: storeId(1), expect: 3, ranges: 16, replicas: 3, timings: TIMINGS.lan, seeded: true },
    { decided: value => decided.push(value.meshId), refused: () => {} },
    undefined,
    0,
  )
  for (const { hello } of peers.all) founder.onHello(hello as NonNullable<typeof hello>, 0)
  const turn = () => new Promise(resolve => setImmediate(resolve))
  const sync = async () => {
    await turn()
    for (const resolve of syncs.splice(0)) resolve()
    await turn()
  }
  return { founder, sights, sent, decided, sync, turn, writes: () => writes }
}

test('a promise and an acceptance are sent only after they are persisted (F1)', async () => {
  const { founder, sent, sync, turn, writes } = bench()
  const ballot = { counter: 1, store: storeId(2) }
  founder.receive(storeId(2), { type: 'prepare', ballot, expect: 3, seen: [] }, 0)
  await turn()
  expect(writes()).toBe(1)
  expect(sent).toEqual([])
  await sync()
  expect(sent.map(({ type }) => type)).toEqual(['promise'])
  const founders = [recordOf(2), recordOf(3)]
  const value = { meshId: 'ab'.repeat(16), expect: 3, ranges: 16, replicas: 3, founders }
  founder.receive(storeId(2), { type: 'accept', ballot, value, seen: [] }, 0)
  await turn()
  expect(sent).toHaveLength(1)
  await sync()
  expect(sent.map(({ type }) => type)).toEqual(['promise', 'accepted'])
})

test('a proposer persists its own promise before prepare, and its own acceptance before accept', async () => {
  const { founder, sent, decided, sync, turn } = bench()
  // All peers are connected. The proposer waits for the view to settle and then for its turn.
  founder.tick(TIMINGS.lan.foundingSettleMs)
  founder.tick(TIMINGS.lan.foundingSettleMs + 2 * TIMINGS.lan.helloMs)
  await turn()
  expect(sent).toEqual([])
  await sync()
  const [prepare] = sent
  expect(prepare?.type).toBe('prepare')
  const { ballot } = prepare as Extract<BootstrapMessage, { type: 'prepare' }>
  for (const from of [2, 3])
    founder.receive(storeId(from), { type: 'promise', ballot, accepted: undefined, seen: [] }, 0)
  await turn()
  expect(sent.some(({ type }) => type === 'accept')).toBe(false)
  await sync()
  expect(sent.some(({ type }) => type === 'accept')).toBe(true)
  founder.receive(storeId(2), { type: 'accepted', ballot }, 0)
  expect(decided).toEqual([])
  founder.receive(storeId(3), { type: 'accepted', ballot }, 0)
  expect(decided).toHaveLength(1)
})

test('a member takes no part in Paxos until it is allowed to bootstrap (F5)', async () => {
  const { founder, sights, sent, sync } = bench()
  sights.mayFound = false
  const ballot = { counter: 1, store: storeId(2) }
  const prepare: BootstrapMessage = { type: 'prepare', ballot, expect: 3, seen: [] }
  const founders = [recordOf(2), recordOf(3)]
  const value = { meshId: 'ab'.repeat(16), expect: 3, ranges: 16, replicas: 3, founders }
  for (let now = 0; now < 20_000; now += 500) {
    founder.tick(now)
    founder.receive(storeId(2), prepare, now)
    founder.receive(storeId(2), { type: 'accept', ballot, value, seen: [] }, now)
  }
  await sync()
  expect(sent).toEqual([])
  sights.mayFound = true
  founder.receive(storeId(2), prepare, 20_000)
  await sync()
  expect(sent.map(({ type }) => type)).toEqual(['promise'])
})

test('a member that may not bootstrap still counts fresh members (F3)', () => {
  const { founder, sights } = bench()
  sights.mayFound = false
  const ballot = { counter: 1, store: storeId(2) }
  founder.receive(storeId(2), { type: 'prepare', ballot, expect: 3, seen: [4, 5, 6].map(storeId) }, 0)
  expect(founder.quorum).toBe(4)
})

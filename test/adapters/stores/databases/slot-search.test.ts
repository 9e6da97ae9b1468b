import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { LEASE_OPTIONS, takeSlot } from '../../../../src/adapters/stores/databases/slot-search.ts'
import type {
  DatabaseSlots,
  HeldSlot,
  Renewal,
  SlotClaim,
} from '../../../../src/adapters/stores/databases/slots.ts'

/** Fake slots whose holders are alive and renew their leases. */
class PlayedSlots {
  readonly name = 'the database'
  readonly tokens = new Map<number, string>()
  readonly engines = new Set<string>()
  readonly asked: string[] = []
  /** Token of a competitor that takes the next free slot first. */
  faster: string | undefined
  #renewed = 0

  async held(): Promise<HeldSlot[]> {
    return [...this.tokens]
      .sort(([a], [b]) => a - b)
      .map(([slot, token]) => {
        const isStandIn = this.engines.has(token) ? true : undefined
        const holder = { pid: 1, host: 'other', machine: 'other', start: undefined, since: 'then', isStandIn }
        const until = String(++this.#renewed)
        return { slot, token, epoch: '1', until, silentMs: 0, isOver: false, holder, addresses: ['a'] }
      })
  }

  async take(slot: number, { token }: SlotClaim): Promise<string | undefined> {
    const taker = this.faster ?? token
    this.faster = undefined
    if (this.tokens.has(slot)) return undefined
    this.tokens.set(slot, taker)
    return taker === token ? '2' : undefined
  }

  async requestHandover({ token }: HeldSlot): Promise<void> {
    this.asked.push(token)
  }

  async isBootstrapped(): Promise<boolean> {
    return true
  }

  async renew(): Promise<Renewal> {
    return { mark: '', slots: undefined }
  }

  async release(): Promise<void> {}
}

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
})

afterEach(() => {
  vi.useRealTimers()
})

test('a slot is requested again if another failover engine takes it first', async () => {
  const slots = new PlayedSlots()
  slots.tokens.set(1, 'first').set(2, 'b')
  slots.engines.add('first').add('second')
  const taken = takeSlot(slots as unknown as DatabaseSlots, { ...LEASE_OPTIONS, slots: 1000, asMesh: true })
  await vi.advanceTimersByTimeAsync(6000)
  slots.faster = 'second'
  slots.tokens.delete(1)
  await vi.advanceTimersByTimeAsync(2000)
  expect([slots.asked, slots.tokens.get(1)]).toEqual([['first', 'second'], 'second'])
  slots.tokens.delete(1)
  await vi.advanceTimersByTimeAsync(200)
  const lease = await taken
  expect(lease.slot).toBe(1)
  await lease.release()
})

test('the search fails if every slot has a live holder', async () => {
  const slots = new PlayedSlots()
  slots.tokens.set(1, 'a').set(2, 'b')
  const options = { ...LEASE_OPTIONS, slots: 2, asMesh: true }
  const refused = expect(takeSlot(slots as unknown as DatabaseSlots, options)).rejects.toThrow(
    'All 2 slots in the database are taken',
  )
  await vi.advanceTimersByTimeAsync(6000)
  await refused
})

/** Starts an instance's search. Slot 1 is free, and a node without an instance ID holds slot 2. */
function searchBesideOlderNode(leaseAfter: (ms: number) => Partial<HeldSlot>) {
  const slots = new PlayedSlots()
  slots.tokens.set(2, 'older')
  const held = slots.held.bind(slots)
  const from = performance.now()
  slots.held = async () => (await held()).map(each => ({ ...each, ...leaseAfter(performance.now() - from) }))
  const options = { ...LEASE_OPTIONS, slots: 3, asMesh: true, instance: 'new' }
  return { slots, outcome: takeSlot(slots as unknown as DatabaseSlots, options).catch(error => error) }
}

test('an instance takes no slot beside a running node older than 0.5.0', async () => {
  const { slots, outcome } = searchBesideOlderNode(() => ({}))
  await vi.advanceTimersByTimeAsync(6000)
  expect(await outcome).toMatchObject({
    code: 'OTHER_VERSION',
    message: expect.stringContaining('Upgrade every node to 0.6.1 first, or stop all nodes'),
  })
  expect([...slots.tokens.keys()]).toEqual([2])
})

test('an instance waits until the lease of a killed node older than 0.5.0 has expired', async () => {
  const { slots, outcome } = searchBesideOlderNode(ms => ({ silentMs: ms, isOver: ms > 8000 }))
  await vi.advanceTimersByTimeAsync(7000)
  expect([...slots.tokens.keys()]).toEqual([2])
  await vi.advanceTimersByTimeAsync(2000)
  expect(await outcome).toMatchObject({ slot: 1 })
})

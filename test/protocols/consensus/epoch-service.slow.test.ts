import { expect, test, vi } from 'vitest'
import { encode } from '../../../src/lib/layout.ts'
import { EPOCH_STEPS_LAYOUT, type EpochResult } from '../../../src/protocols/consensus/epochs.ts'
import type { Group } from '../../../src/protocols/consensus/group.ts'
import { FIRST_GENERATION, RaftStorage } from '../../../src/protocols/consensus/group-disk.ts'
import type { RaftOutput } from '../../../src/protocols/consensus/raft/output.ts'
import { Raft } from '../../../src/protocols/consensus/raft/raft.ts'
import { EpochWorld, idOf, marksOf, startOf } from './world.ts'

/** Sends a request and returns the response, or undefined after `ms`. */
async function asked(world: EpochWorld, id: string, steps: Parameters<EpochWorld['ask']>[1], ms = 10_000) {
  let responses: readonly EpochResult[] | undefined
  world.ask(id, steps, answers => {
    responses = answers
  })
  await world.clock.runUntil(() => responses !== undefined, ms)
  return responses
}

test.each([1, 2, 3, 5])(
  'with %i members, a new epoch holder learns earlier commits and fences the old holder',
  async count => {
    const world = new EpochWorld(count, count)
    await world.start()
    await world.clock.advanceBy(20_000)
    const [first, last] = [idOf(0), idOf(count - 1)]
    const mine = await asked(world, last, [{ kind: 'acquire', range: 7, after: 0, holder: startOf(last, 1) }])
    expect(mine).toMatchObject([{ range: 7, ok: true, epoch: 1 }])
    const marks = marksOf(startOf(last, 1), 12)
    expect(await asked(world, last, [{ kind: 'commit', range: 7, epoch: 1, marks }])).toMatchObject([
      { ok: true },
    ])
    const next = { kind: 'acquire', range: 7, holder: startOf(first, 2) } as const
    expect(await asked(world, first, [{ ...next, after: 0 }])).toMatchObject([{ ok: false, epoch: 1 }])
    expect(await asked(world, first, [{ ...next, after: 1 }])).toMatchObject([{ ok: true, epoch: 2, marks }])
    expect(await asked(world, last, [{ kind: 'commit', range: 7, epoch: 1, marks }])).toMatchObject([
      { ok: false, epoch: 2 },
    ])
    expect(await asked(world, last, [{ kind: 'look', range: 7, epoch: 2 }])).toMatchObject([{ ok: true }])
  },
)

test('an idle group has a leader and sends only a few messages per minute', async () => {
  const world = new EpochWorld(7, 3)
  await world.start()
  await world.clock.advanceBy(20_000)
  expect(world.leader).toBeDefined()
  const before = world.sent
  await world.clock.advanceBy(3600_000)
  expect(world.sent - before).toBeLessThanOrEqual(60 * 4)
  const first = world.leader as string
  const other = [0, 1, 2].map(idOf).find(id => id !== first) as string
  const from = world.clock.monotonic()
  await asked(world, other, [{ kind: 'acquire', range: 1, after: 0, holder: startOf(other, 1) }])
  expect(world.clock.monotonic() - from).toBeLessThan(100)
})

test('an idle group grows from one voter to three and survives the loss of the first', async () => {
  const world = new EpochWorld(8, 1)
  await world.start()
  for (const id of [1, 2].map(idOf)) {
    world.join(id)
    const booting = world.boot(id)
    await world.clock.advanceBy(200)
    await booting
  }
  await world.clock.advanceBy(20_000)
  world.crash(idOf(0))
  world.gone.add(idOf(0))
  const steps = [{ kind: 'acquire', range: 1, after: 0, holder: startOf(idOf(1), 1) }] as const
  expect(await asked(world, idOf(1), steps)).toMatchObject([{ ok: true, epoch: 1 }])
})

test.each([1, 2, 3, 4, 5, 6, 7, 8])(
  'a leader that is reported dead is replaced within a second (%i)',
  async seed => {
    const world = new EpochWorld(seed, 3)
    world.delayRate = 0
    await world.start()
    await asked(world, idOf(0), [{ kind: 'acquire', range: 1, after: 0, holder: startOf(idOf(0), 1) }])
    const leader = world.leader as string
    const other = [0, 1, 2].map(idOf).find(id => id !== leader) as string
    // A message from the leader that arrived after the report would count as a sign of life.
    await world.clock.advanceBy(20)
    world.crash(leader)
    const from = world.clock.monotonic()
    const responses = await asked(world, other, [
      { kind: 'acquire', range: 1, after: 1, holder: startOf(other, 1) },
    ])
    expect(responses).toMatchObject([{ ok: true, epoch: 2 }])
    expect(world.clock.monotonic() - from).toBeLessThan(1000)
  },
)

test('after a restart, members know that the group was used before a leader is elected', async () => {
  const world = new EpochWorld(5, 3)
  await world.start()
  await asked(world, idOf(0), [{ kind: 'acquire', range: 1, after: 0, holder: startOf(idOf(0), 1) }])
  await world.clock.advanceBy(5000)
  const ids = world.up.map(({ id }) => id)
  for (const id of ids) world.crash(id)
  for (const from of ids) for (const to of ids) world.cuts.add(`${from}>${to}`)
  await world.start()
  expect(world.leader).toBeUndefined()
  expect(world.up.map(({ service }) => service?.group.isUsed)).toEqual([true, true, true])
})

test('a new member replaces a gone voter, so the group survives another crash', async () => {
  const world = new EpochWorld(5, 3)
  await world.start()
  await asked(world, idOf(0), [{ kind: 'acquire', range: 1, after: 0, holder: startOf(idOf(0), 1) }])
  world.join(idOf(3))
  const booting = world.boot(idOf(3))
  await world.clock.advanceBy(200)
  await booting
  const lost = [0, 1, 2].map(idOf).find(id => id !== world.leader) as string
  world.crash(lost)
  world.gone.add(lost)
  await world.clock.advanceBy(10_000)
  expect(world.of(idOf(3)).service?.group.isVoter).toBe(true)
  const second = [0, 1, 2].map(idOf).find(id => id !== world.leader && id !== lost) as string
  world.crash(second)
  const responses = await asked(world, idOf(3), [
    { kind: 'acquire', range: 1, after: 1, holder: startOf(idOf(3), 1) },
  ])
  expect(responses).toMatchObject([{ ok: true, epoch: 2 }])
})

test('without a majority, requests get no response until the group is reset', async () => {
  const world = new EpochWorld(6, 3)
  await world.start()
  await asked(world, idOf(0), [{ kind: 'acquire', range: 1, after: 0, holder: startOf(idOf(0), 1) }])
  world.crash(idOf(1))
  world.crash(idOf(2))
  const steps = [{ kind: 'acquire', range: 1, after: 1, holder: startOf(idOf(0), 1) }] as const
  expect(await asked(world, idOf(0), steps)).toBeUndefined()
  const renewed = world.of(idOf(0)).service?.group.recover()
  await world.clock.advanceBy(100)
  await renewed
  const look = await asked(world, idOf(0), [{ kind: 'look', range: 1, epoch: 1 }])
  const epoch = look?.[0]?.epoch as number
  expect(epoch).toBeGreaterThan(1000)
  // The other members restart and learn of the new group.
  const back = Promise.all([1, 2].map(i => world.boot(idOf(i))))
  await world.clock.advanceBy(10_000)
  await back
  const after = await asked(world, idOf(2), [
    { kind: 'acquire', range: 1, after: epoch, holder: startOf(idOf(2), 9) },
  ])
  expect(after).toMatchObject([{ ok: true, epoch: epoch + 1 }])
  expect(world.of(idOf(1)).service?.group.voters).toHaveLength(3)
})

test('losing the leader while shrinking from three voters to two is reported as lost quorum', async () => {
  const world = new EpochWorld(7, 3)
  await world.start()
  const steps = [{ kind: 'acquire', range: 1, after: 0, holder: startOf(idOf(0), 1) }] as const
  await asked(world, idOf(0), steps)
  const leader = world.leader as string
  const [kept, dropped] = [0, 1, 2].map(idOf).filter(id => id !== leader) as [string, string]
  const groupOf = (id: string) => world.of(id).service?.group as Group
  // The change reaches one voter, whose response is lost.
  world.cuts.add(`${kept}>${leader}`).add(`${leader}>${dropped}`)
  world.gone.add(dropped)
  groupOf(leader).viewChanged()
  await world.clock.advanceBy(600)
  world.gone.delete(dropped)
  expect(groupOf(kept).missingQuorum).toBeUndefined()
  world.crash(leader)
  // After its restart, `kept` has a lower commit index than `dropped`.
  world.crash(kept)
  const booting = world.boot(kept)
  await world.clock.advanceBy(200)
  await booting
  groupOf(kept).learn(groupOf(dropped).known)
  expect(await asked(world, kept, steps)).toBeUndefined()
  groupOf(dropped).learn(groupOf(kept).known)
  for (const id of [kept, dropped])
    expect(groupOf(id).missingQuorum).toEqual({ away: [leader], left: [kept] })

  const renewed = groupOf(kept).recover()
  await world.clock.advanceBy(100)
  await renewed
  expect(await asked(world, kept, [{ kind: 'look', range: 1, epoch: 1 }])).toBeDefined()
  groupOf(dropped).learn(groupOf(kept).known)
  for (const id of [kept, dropped]) expect(groupOf(id).missingQuorum).toBeUndefined()
})

test('a voter change proposed in an earlier term is ignored', async () => {
  const world = new EpochWorld(8, 3)
  await world.start()
  await asked(world, idOf(0), [{ kind: 'look', range: 1, epoch: 0 }])
  const group = world.of(world.leader as string).service?.group as Group
  const { term = 0, ...known } = group.known
  const proposedIn = (term: number) => ({ index: 100, term, voters: [idOf(0), idOf(7)] })
  group.learn({ ...known, term, proposed: proposedIn(term - 1) })
  expect(group.missingQuorum).toBeUndefined()
  group.learn({ ...known, term, proposed: proposedIn(term) })
  expect(group.missingQuorum?.away).toEqual([idOf(7)])
})

test('a member that crashes while joining a new group keeps no log from the old group', async () => {
  const world = new EpochWorld(9, 1)
  const { store } = world.of(idOf(0))
  const kept = (generation: number, terms: readonly number[], from: number) => {
    const disk = new RaftStorage(store, idOf(0))
    const entries = terms.map(term => ({ term, kind: 'start' }) as const)
    const hard = { term: 1, vote: undefined }
    const id = generation.toString(16).padStart(16, '0')
    return disk
      .load()
      .then(() => disk.write({ number: generation, id }, hard, { from, entries } as unknown as RaftOutput))
      .then(() => new RaftStorage(store, idOf(0)).load())
  }
  const done: unknown[] = []
  const work = (async () => {
    await store.open()
    done.push(await kept(0, [1, 1, 1], 1), await kept(1, [], 1))
  })()
  await world.clock.advanceBy(1000)
  await work
  expect(done).toMatchObject([{ entries: [{}, {}, {}] }, { generation: { number: 1 }, entries: [] }])
})

test('under random faults, each epoch has one holder, which knows all earlier commits', async () => {
  let answered = 0
  for (let seed = 1; seed <= SEEDS; seed++) {
    const count = 1 + (seed % 5)
    const world = new EpochWorld(seed, count)
    const { random } = world
    const pick = () => idOf(Math.floor(random.float() * count))
    await world.start()
    world.lossRate = seed % 3 === 0 ? 0.1 : 0
    /** The last known epoch for each holder and range. */
    const held = new Map<string, number>()
    let n = 0
    for (let step = 0; step < 150; step++) {
      const id = pick()
      const node = world.of(id)
      const what = random.float()
      if (node.service === undefined) {
        if (what < 0.5) world.boot(id).catch(() => undefined)
      } else if (what < 0.05) world.crash(id)
      else if (what < 0.1) {
        const to = pick()
        if (!world.cuts.delete(`${id}>${to}`)) world.cuts.add(`${id}>${to}`)
      } else {
        const range = Math.floor(random.float() * 3)
        const holder = startOf(id, node.boot)
        const key = `${holder} ${range}`
        const epoch = held.get(key)
        if (epoch === undefined || what < 0.2) {
          const after = epoch ?? 0
          world.ask(id, [{ kind: 'acquire', range, after, holder }], ([answer]) => {
            held.set(key, answer?.epoch as number)
          })
        } else world.ask(id, [{ kind: 'commit', range, epoch, marks: marksOf(holder, ++n) }], () => {})
      }
      await world.clock.advanceBy(random.float() * 300)
    }
    world.cuts.clear()
    world.lossRate = 0
    for (const { id, service } of world.nodes.values())
      if (service === undefined) world.boot(id).catch(() => undefined)
    await world.clock.advanceBy(10_000)
    for (const { id, boot } of world.up) {
      const responses = await asked(world, id, [
        { kind: 'acquire', range: 0, after: 0, holder: startOf(id, boot) },
      ])
      expect(responses, `seed ${seed}`).toBeDefined()
      const after = responses?.[0]?.epoch as number
      await asked(world, id, [{ kind: 'acquire', range: 0, after, holder: startOf(id, boot) }])
    }
    answered += world.answered
  }
  expect(answered).toBeGreaterThan(SEEDS * 20)
})

const SEEDS = 40

test('the log is written in order when a new leader proposes from within its own turn', async () => {
  using write = vi.spyOn(RaftStorage.prototype, 'write')
  const world = new EpochWorld(3, 3)
  const { take } = Raft.prototype
  let hasProposed = false
  // Put an entry in the first output of the active leader. The waiting requests are proposed after that entry.
  using _ = vi.spyOn(Raft.prototype, 'take').mockImplementation(function (this: Raft) {
    if (this.isReadyLeader && !hasProposed)
      hasProposed = this.propose(encode(EPOCH_STEPS_LAYOUT, [])) !== undefined
    return take.call(this)
  })
  world.lossRate = 1
  await world.start()
  for (const [range, { id }] of world.up.entries())
    world.ask(id, [{ kind: 'acquire', range, after: 0, holder: startOf(id, 1) }], () => {})
  world.lossRate = 0
  await world.clock.advanceBy(20_000)
  expect(world.answered).toBe(3)
  for (const disk of new Set(write.mock.contexts)) {
    const outputs = write.mock.calls.filter((_, i) => write.mock.contexts[i] === disk)
    const indexes = outputs.flatMap(([, , { from, entries }]) => entries.map((_, i) => from + i))
    expect(indexes).toEqual(indexes.map((_, i) => i + 1))
  }
})

test('a snapshot keeps the entries that continue it', async () => {
  const world = new EpochWorld(9, 1)
  const { store } = world.of(idOf(0))
  const hard = { term: 1, vote: undefined }
  const loading = (async () => {
    await store.open()
    const disk = new RaftStorage(store, idOf(0))
    const entries = [1, 1, 1].map(term => ({ term, kind: 'start' }))
    await disk.write(FIRST_GENERATION, hard, { from: 1, entries } as unknown as RaftOutput)
    const base = { index: 2, term: 1, voters: { voters: [idOf(0)], learners: [] } }
    await disk.replace(FIRST_GENERATION, hard, base, new Uint8Array(), true)
    return new RaftStorage(store, idOf(0)).load()
  })()
  await world.clock.advanceBy(1000)
  expect(await loading).toMatchObject({ base: { index: 2 }, entries: [{ term: 1 }] })
})

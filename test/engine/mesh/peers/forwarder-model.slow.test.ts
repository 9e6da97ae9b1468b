/**
 * Model-based test of call forwarding with range moves, lost links and silent nodes. Each call and batch item gets one
 * response. A client's changes to a task execute in order and are visible to its later queries.
 */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import type { TaskRequest } from '../../../../src/engine/requests/request-router.ts'
import { runs } from '../../../support/tasks.ts'
import { DEADLINE_MS, definition, ForwarderFixture, StubClient } from '../../requests/forwarder-fixture.ts'

const RANGES = 4
const NODES = ['here', 'a', 'b', 'c'] as const
const FAR = ['a', 'b', 'c'] as const

/** Favours one range to create contention. */
const range = fc.oneof({ weight: 3, arbitrary: fc.constant(1) }, { weight: 2, arbitrary: fc.nat(RANGES - 1) })
/** The range and the number of a task of the client. */
const task = fc.tuple(range, fc.constantFrom(0, 0, 0, 0, 1))
const client = fc.oneof({ weight: 3, arbitrary: fc.constant(0) }, { weight: 2, arbitrary: fc.nat(2) })
/** Favours the initial owner of the contended range. */
const node = fc.oneof(fc.constant(NODES[1]), fc.constantFrom(...NODES))
const far = fc.constantFrom(...FAR)
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      do: fc.constant('schedule' as const),
      client,
      tasks: fc.array(task, { minLength: 1, maxLength: 6 }),
    }),
  },
  {
    weight: 4,
    arbitrary: fc.record({
      do: fc.constantFrom('cancel' as const, 'task' as const, 'result' as const),
      client,
      task,
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      do: fc.constant('move' as const),
      range,
      to: fc.option(node, { nil: undefined, freq: 2 }),
      isKnown: fc.boolean(),
      // A node that refuses one call may own the range when the next one arrives.
      backMs: fc.option(fc.nat(9)),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      do: fc.constantFrom('lose' as const, 'open' as const, 'mute' as const, 'speak' as const),
      node: far,
    }),
  },
  { weight: 1, arbitrary: fc.record({ do: fc.constantFrom('close' as const, 'closed' as const), node }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('view' as const) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constantFrom('gone' as const, 'forget' as const), client }) },
  {
    weight: 6,
    arbitrary: fc.record({
      do: fc.constant('pass' as const),
      ms: fc.constantFrom(0, 1, 2, 3, 4, 11, 60, 400),
    }),
  },
)

type Task = readonly [range: number, number: number]
type Step =
  | { do: 'schedule'; client: number; tasks: Task[] }
  | { do: 'cancel' | 'task' | 'result'; client: number; task: Task }
  | { do: 'move'; range: number; to: string | undefined; isKnown: boolean; backMs: number | null }
  | { do: 'lose' | 'open' | 'mute' | 'speak' | 'close' | 'closed'; node: string }
  | { do: 'view' }
  | { do: 'gone' | 'forget'; client: number }
  | { do: 'pass'; ms: number }

interface Made {
  readonly client: StubClient
  readonly number: number
  readonly items: readonly string[]
  readonly waits: boolean
}

test('each forwarded call gets one response, keeps its order and leaks no state', async () => {
  await fc.assert(
    fc.asyncProperty(fc.array(step, { maxLength: 40 }), fc.boolean(), async (steps, lies) => {
      const bed = new ForwarderFixture(RANGES)
      for (const node of FAR) bed.open(node)
      for (let r = 0; r < RANGES; r++) bed.owners[r] = NODES[r]
      // The forwarder's view of ownership lags behind the real owners.
      const known = [...bed.owners]
      bed.known = r => known[r]
      // Owner hints from other nodes may be wrong.
      if (lies) bed.hint = r => FAR[(r + Math.floor(bed.clock.monotonic())) % FAR.length]
      const clients = [0, 1, 2].map(() => new StubClient())
      const gone = new Set<StubClient>()
      const made: Made[] = []
      const wait = new Map<StubClient, number>()
      for (const each of steps) {
        if (each.do === 'pass') await bed.clock.advanceBy(each.ms)
        else if (each.do === 'move') {
          const before = bed.owners[each.range]
          bed.owners[each.range] = each.to
          if (each.backMs !== null)
            bed.clock.setTimer(each.backMs, () => {
              bed.owners[each.range] = before
            })
          if (each.isKnown) known[each.range] = each.to
        } else if ('node' in each) disturb(bed, each)
        else if (each.do === 'view') {
          bed.owners.forEach((owner, r) => {
            known[r] = owner
          })
          bed.forwarder.viewChanged()
        } else {
          const who = clients[each.client] as StubClient
          const number = made.length
          if (each.do === 'gone') {
            bed.forwarder.gone(who)
            gone.add(who)
            clients[each.client] = new StubClient()
          } else if (each.do === 'forget') bed.forwarder.forget(who, wait.get(who) ?? -1)
          else if (each.do === 'schedule') {
            const ids = each.tasks.map(task => idOf(each.client, task))
            made.push({
              client: who,
              number,
              items: ids.map((id, i) => `${id}/${number}.${i}`),
              waits: false,
            })
            bed.forwarder.schedule(
              who,
              number,
              ids.map((id, i) => definition(id, `${number}.${i}`)),
              0,
            )
          } else if ('task' in each) {
            const id = idOf(each.client, each.task)
            const item = each.do === 'cancel' ? `${id}/${number}` : `${id}/${number}?`
            made.push({ client: who, number, items: [item], waits: each.do === 'result' })
            if (each.do === 'result') wait.set(who, number)
            bed.forwarder.call(who, number, { method: each.do, id, n: number } as unknown as TaskRequest)
          }
        }
      }
      // Let the pending ownership changes take effect.
      await bed.clock.advanceBy(10)
      bed.mute.clear()
      bed.closing.clear()
      for (const node of FAR) {
        bed.lose(node)
        bed.open(node)
      }
      for (let r = 0; r < RANGES; r++) bed.owners[r] ??= 'a'
      bed.known = r => bed.owners[r]
      bed.hint = bed.known
      await bed.clock.advanceBy(2 * DEADLINE_MS)

      for (const { client: who, number, items, waits } of made) {
        const answers = who.answers.get(number) ?? []
        // Calls of disconnected clients and abandoned result waits may get no response.
        if (gone.has(who) || waits) expect(answers.length).toBeLessThanOrEqual(1)
        else expect([number, answers.length]).toEqual([number, 1])
        for (const results of answers) {
          expect(results.length).toBe(items.length)
          items.forEach((item, i) => {
            const code = results[i]?.code
            if (code === undefined && !item.endsWith('?')) expect(bed.done).toContain(item)
            // These errors guarantee that the call had no effect.
            if (code === 'NOT_OWNER' || code === 'TOO_MANY') expect(bed.done).not.toContain(item)
          })
        }
      }
      judgeOrder(bed, made)
      expect(bed.forwarder.pending).toBe(0)
      for (const link of bed.links.values()) expect(link.pending.size).toBe(0)
      bed.forwarder.stop()
      expect(bed.clock.pending).toBe(0)
    }),
    runs(3000),
  )
})

function idOf(client: number, [range, number]: Task): string {
  return `${range}-${client}-${number}`
}

function disturb(bed: ForwarderFixture, { do: what, node }: Extract<Step, { node: string }>): void {
  if (what === 'lose') bed.lose(node)
  else if (what === 'mute') bed.mute.add(node)
  else if (what === 'speak') bed.mute.delete(node)
  else if (what === 'close') bed.closing.add(node)
  else if (what === 'closed') bed.closing.delete(node)
  else if (!bed.links.has(node)) bed.open(node)
}

/** Checks the order of successful calls only, because a call that timed out may still be in flight. */
function judgeOrder(bed: ForwarderFixture, made: readonly Made[]): void {
  const at = new Map(bed.done.map((key, i) => [key, i]))
  const last = new Map<string, number>()
  for (const { client: who, number, items } of made) {
    const results = who.answers.get(number)?.[0]
    items.forEach((item, i) => {
      const place = at.get(item) ?? bed.seen.get(item)
      if (place === undefined || results === undefined || results[i] !== undefined) return
      const task = item.split('/')[0] as string
      expect(place, `${item} keeps its place`).toBeGreaterThan(last.get(task) ?? -1)
      if (!item.endsWith('?')) last.set(task, place)
    })
  }
}

/** Compares random calls of several processes with their sequential execution, while the schedulers fail and change. */

import { beforeAll, expect, test } from 'vitest'
import { pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { isCarillonError } from '../../../src/errors.ts'
import { loadModules, type Member, onSharedDatabase } from './shared-database.ts'

const SEEDS = Array.from({ length: Number(process.env.SEEDS ?? 8) }, (_, i) => i + 1)
const IDS = ['a', 'b', 'c', 'd']
const FAULTS = 6
/** A call waits for a second, and then for the database. */
const CALL_MS_MAX = 1500

beforeAll(loadModules)

test.each(SEEDS)('I9 to I11: calls with `defer` act as if a scheduler had answered each (seed %i)', seed =>
  onSharedDatabase(async db => {
    const random = new SeededRandom(`calls ${seed}`)
    const schedulers = pickOf(random, [1, 1, 2])
    const nodes: Member[] = []
    while (nodes.length < schedulers + 1) nodes.push(await db.node({ schedulers }))
    const webs = [await db.client({ defers: true }), await db.client({ defers: true })]
    await db.sleep(10_000)

    const replace = async (old: Member[], end: (node: Member) => unknown): Promise<void> => {
      await Promise.all(old.map(end))
      await db.sleep(random.float() * 8000)
      for (const node of old) nodes[nodes.indexOf(node)] = await db.node({ schedulers })
    }
    const faults = [
      (node: Member) => replace([node], ({ host }) => host.close(10_000)),
      (node: Member) => replace([node], ({ host }) => host.exit()),
      () => replace([...nodes], ({ host }) => host.close(10_000)),
      async ({ host }: Member) => {
        host.process.stop(true)
        await db.sleep(pickOf(random, [1100, 3000, 12_000]))
        host.process.stop(false)
      },
    ]
    const statuses = new Set<unknown>()
    let isOver = false
    const injectFaults = async (): Promise<void> => {
      for (let i = 0; i < FAULTS || !statuses.has('deferred'); i++) {
        await pickOf(random, faults)(nodes.find(({ host }) => host.isScheduler) ?? nodes[0])
        await db.sleep(random.float() * 4000)
      }
      isOver = true
    }

    const payloads = new Map<string, number>()
    const scheduled: number[] = []
    const makeCalls = async (): Promise<void> => {
      for (let n = 0; !isOver; n++) {
        const [web, id, from] = [pickOf(random, webs), pickOf(random, IDS), db.history.now]
        const kind = pickOf(random, ['replace', 'cancel', 'run'])
        if (kind === 'replace') {
          const status = await web.schedule({ id, name: 'work', after: '1d', payload: n })
          expect(['deferred', payloads.has(id) ? 'replaced' : 'created'], `call ${n}`).toContain(status)
          payloads.set(id, n)
          statuses.add(status)
        } else if (kind === 'cancel') {
          const cancelled = await web.cancel(id).catch(error => !isCarillonError(error, 'NOT_FOUND') && error)
          expect(['deferred', payloads.delete(id)], `call ${n}`).toContain(cancelled)
        } else {
          await web.schedule({ id: `run${n}`, name: 'work', guarantee: 'exactly-once', payload: n })
          scheduled.push(n)
        }
        expect(db.history.now - from, `call ${n}`).toBeLessThan(CALL_MS_MAX)
        await db.sleep(pickOf(random, [0, 20, 500]))
      }
    }
    await Promise.all([injectFaults(), makeCalls()])
    await db.sleep(60_000)

    for (const id of IDS) expect((await nodes[0].task(id))?.payload).toBe(payloads.get(id))
    // A crash repeats the attempts in progress, but no task may be created twice.
    expect([...new Set(db.ran)].sort((a, b) => a - b)).toEqual(scheduled)
    for (const n of scheduled) expect(await nodes[0].call(api => api.runs(`run${n}`))).toHaveLength(1)
    expect([statuses.has('deferred'), db.rowCount]).toEqual([true, 0])
  }, `database ${seed}`),
)

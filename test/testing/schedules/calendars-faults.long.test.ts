/**
 * Tests skips and calendars in simulated meshes with churn, partitions and clock skew. Excluded occurrences never run
 * on any owner, and all other occurrences run.
 */

import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { isCarillonError } from '../../../src/errors.ts'
import type { TaskOptions } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const MINUTE_MS = 60_000
const START = Date.UTC(2026, 0, 1)
const MINUTES = 24
const SEEDS = Number(process.env.CARILLON_SEEDS ?? 12)
const minuteAt = (n: number): number => START + n * MINUTE_MS

const TASKS: readonly Omit<TaskOptions, 'name'>[] = [
  { id: 'cron', cron: '* * * * *' },
  { id: 'every', every: '1m' },
  { id: 'rule', rrule: 'FREQ=MINUTELY' },
  { id: 'strict', cron: '* * * * *', guarantee: 'exactly-once' },
  { id: 'closed', cron: '* * * * *', except: 'closed' },
  { id: 'moved', rrule: 'FREQ=MINUTELY', except: 'closed', otherwise: 'next' },
]

test.each(Array.from({ length: SEEDS }, (_, i) => i + 1))(
  'skips and calendars hold under random faults (seed %i)',
  async seed => {
    const random = new SeededRandom(seed)
    const below = (n: number): number => Math.floor(random.float() * n)
    const count = seed % 3 === 0 ? 5 : 3
    const mesh = await meshOf({ nodes: count, seed, handlers: { job: () => undefined } })
    const closed = [4 + below(6), 13 + below(6)].flatMap(from => [from, from + 1])
    const clock = (n: number): string => new Date(minuteAt(n)).toISOString().slice(0, 16)
    await mesh.node.calendars.set('closed', { dates: closed.map(n => `${clock(n)}..${clock(n + 1)}`) })
    const tasks = TASKS.map(
      task => ({ ...task, name: 'job', misfire: 'all', end: minuteAt(MINUTES) }) as const,
    )
    await mesh.node.schedule(tasks)
    /** Whether each occurrence of each task is skipped. The value is undefined if the call got no response. */
    const skipped = new Map<string, boolean | undefined>()
    const down = new Set<number>()
    const anyNode = () => mesh.nodes.filter((_, i) => !down.has(i))[below(count - down.size)]!
    const mend = async (): Promise<void> => {
      mesh.heal()
      await Promise.all([...down].map(i => mesh.restart(i)))
      down.clear()
      await mesh.advance('20s')
    }
    while (mesh.now < minuteAt(MINUTES - 4)) {
      // The next node to crash may be the one that just responded.
      for (let n = 0; n < 4; n++) {
        const task = tasks[below(tasks.length)]!
        const minute = Math.ceil((mesh.now - START) / MINUTE_MS) + 1 + below(3)
        const key = `${task.id} ${minute}`
        const undo = skipped.get(key) === true
        try {
          await anyNode().skip(task.id!, minuteAt(minute), { undo })
          skipped.set(key, !undo)
          if (below(3) === 0) await anyNode().schedule({ ...task, payload: below(2) })
        } catch (error) {
          if (!isCarillonError(error)) throw error
          if (error.code !== 'INVALID') skipped.set(key, undefined)
        }
      }
      const node = below(count)
      const fault = below(4)
      if (fault === 0) mesh.partition([node])
      else if (fault === 1) mesh.skew(node, `${below(2) === 0 ? '-' : ''}${below(40)}s`)
      else
        for (const i of fault === 2 || below(3) > 0 ? [node] : mesh.nodes.keys()) {
          mesh.crash(i, { powerCut: below(2) === 0 })
          down.add(i)
        }
      await mesh.advance(30_000 + below(120_000))
      await mend()
    }
    await mesh.advanceTo(minuteAt(MINUTES + 3))
    for (const { id, except } of tasks) {
      const ran = new Set(mesh.ran({ task: id }).map(({ scheduledAt }) => (scheduledAt - START) / MINUTE_MS))
      const known = (n: number): boolean =>
        !skipped.has(`${id} ${n}`) || skipped.get(`${id} ${n}`) !== undefined
      const isRun = (n: number): boolean =>
        skipped.get(`${id} ${n}`) !== true && !(except !== undefined && closed.includes(n))
      const wanted = Array.from({ length: MINUTES }, (_, i) => i + 1).filter(n => known(n) && isRun(n))
      expect([id, [...ran].filter(known).sort((a, b) => a - b)]).toEqual([id, wanted])
    }
    expect([...skipped.values()].filter(Boolean).length).toBeGreaterThan(10)
  },
)

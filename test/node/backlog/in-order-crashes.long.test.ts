/**
 * All `inOrder` tasks must run in FIFO order despite crashes, memory pressure and failing handlers. The checker records
 * handler invocations and the order of acknowledgements.
 */

import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const SEEDS = 25
const STEPS = 60
const TENANTS = ['acme', 'zeta']

/** Limits so small that most waiting tasks are evicted from memory. */
const SMALL = {
  ...SHORT_SEGMENTS,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 12, pageMax: 3 },
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 3 },
  backlogMax: 3,
}

interface Payload {
  readonly tenant: string
  readonly ms: number
  readonly fails: number
}

/** Records each tenant's task order, all attempts, and the end time of each task. */
class Judge {
  readonly tasks = new Map<string, string[]>(TENANTS.map(tenant => [tenant, []]))
  readonly attempts: Array<{ readonly task: string; readonly at: number }> = []
  readonly ends = new Map<string, number>()

  /** The tasks that started before an earlier task had ended. */
  get overtaken(): string[] {
    return [...this.tasks.values()].flatMap(tasks =>
      this.attempts.flatMap(({ task, at }) => {
        const before = tasks.slice(0, Math.max(0, tasks.indexOf(task)))
        const open = before.find(id => (this.ends.get(id) ?? Number.POSITIVE_INFINITY) > at)
        return open === undefined ? [] : `${task} began at ${at}, before ${open} had ended`
      }),
    )
  }
}

async function play(seed: number): Promise<Judge> {
  const random = new SeededRandom(`order ${seed}`)
  const below = (bound: number): number => Math.floor(random.float() * bound)
  const bed = new NodeFixture(SMALL, { seed: `order ${seed}` })
  const judge = new Judge()
  bed.handle('sync', async ({ taskId, payload, attempt }) => {
    const { ms, fails } = payload as Payload
    judge.attempts.push({ task: taskId, at: bed.now })
    await bed.sleep(ms)
    if (attempt <= fails) throw new Error('not yet')
    judge.ends.set(taskId, judge.ends.get(taskId) ?? bed.now)
  })
  const schedule = async (tenant: string): Promise<void> => {
    const retry = { kind: 'fixed', base: 100, max: 100 } as const
    const tasks = await bed.done(
      bed.node.schedule(
        Array.from({ length: 1 + below(8) }, () => ({
          ...{ name: 'sync', tenant, inOrder: true, retry },
          payload: { tenant, ms: below(30), fails: random.float() < 0.1 ? 1 + below(2) : 0 },
        })),
      ),
    )
    judge.tasks.get(tenant)?.push(...tasks.map(({ id }) => id))
  }
  await bed.start()
  for (let i = 0; i < STEPS; i++) {
    const dice = random.float()
    if (dice < 0.08) {
      bed.crash({ powerCut: random.float() < 0.5 })
      await bed.start()
    } else if (dice < 0.12) await bed.away(below(300))
    else if (dice < 0.6) await schedule(TENANTS[below(2)] as string)
    else await bed.clock.advanceBy(below(200))
  }
  await bed.clock.advanceBy(120_000)
  expect(await bed.done(listed(bed.node.runs({ state: 'failed' })))).toEqual([])
  expect((await bed.done(bed.node.status())).runs).toMatchObject({ queued: 0, running: 0 })
  await bed.stop()
  return judge
}

test('inOrder tasks run in FIFO order despite crashes and memory pressure', async () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const judge = await play(seed)
    expect(judge.overtaken, `seed ${seed}`).toEqual([])
    const open = [...judge.tasks.values()].flat().filter(id => !judge.ends.has(id))
    expect(open, `seed ${seed}`).toEqual([])
    expect(judge.attempts.length).toBeGreaterThan(50)
  }
})

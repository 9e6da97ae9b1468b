/** Compares `forecast()` with the real waits of queued runs, in virtual time. */

import { SeededRandom } from '../../sim/seeded-random.ts'
import type { HandlerOptions, TaskOptions } from '../../src/index.ts'
import { createTestMesh } from '../../testing/index.ts'

interface Scenario {
  readonly handler: Pick<HandlerOptions, 'limit' | 'concurrency'>
  readonly task?: (random: () => number) => Partial<TaskOptions>
  /** Draws a duration with a mean of 1. The default is uniform from 0.2 to 1.8. */
  readonly duration?: (random: () => number) => number
  readonly hasOneWorker?: boolean
}

const MEAN_MS = 2000
const WARM_UP_RUNS = 250
const skewedTenant = (random: () => number) => ({ tenant: `t${Math.floor(random() ** 2 * 8)}` })

const SCENARIOS: Readonly<Record<string, Scenario>> = {
  workers: { handler: { concurrency: 5 } },
  concurrency: { handler: { limit: { concurrency: 10 } } },
  exponential: { handler: { limit: { concurrency: 10 } }, duration: random => -Math.log(1 - random()) },
  rate: { handler: { limit: { rate: '20/5s', concurrency: 15 } } },
  tenants: {
    handler: { limit: [{ concurrency: 12 }, { concurrency: 3, per: 'tenant' }] },
    task: skewedTenant,
  },
  shared: {
    handler: { limit: { name: 'api', rate: '5/s' } },
    task: random => ({ name: random() < 0.3 ? 'b' : 'a' }),
  },
  fifo: { handler: {}, task: random => ({ ...skewedTenant(random), inOrder: true, priority: 0 }) },
  strict: { handler: { limit: { concurrency: 10 } }, task: () => ({ guarantee: 'exactly-once' }) },
  'one-worker': { handler: { concurrency: 10 }, hasOneWorker: true },
}

/** Returns the share of the estimates that were within a fifth of the real wait. */
async function forecastAccuracy(
  scenario: string,
  nodes: number,
  runs: number,
  seed: number,
): Promise<number> {
  const { handler, task, duration, hasOneWorker } = SCENARIOS[scenario] as Scenario
  const source = new SeededRandom(`forecast ${seed}`)
  const random = (): number => source.float()
  await using mesh = await createTestMesh({ nodes, seed })
  const starts = new Map<string, number>()
  for (const node of mesh.nodes.slice(0, hasOneWorker ? 1 : nodes))
    for (const name of ['a', 'b'])
      node.handle<number>(
        name,
        run => {
          starts.set(run.taskId, mesh.now)
          return mesh.sleep(run.payload)
        },
        handler,
      )
  const schedule = (length: number) =>
    mesh.node.schedule(
      Array.from({ length }, () => ({
        name: 'a',
        payload: Math.ceil(MEAN_MS * (duration?.(random) ?? 0.2 + 1.6 * random())),
        priority: 5 * Math.floor(random() * 3),
        ...task?.(random),
      })),
    )
  await schedule(WARM_UP_RUNS)
  await mesh.until(() => starts.size === WARM_UP_RUNS, { within: '1d' })
  const tasks = await schedule(runs)
  const askedAt = mesh.now
  const forecasts = await Promise.all(tasks.map(({ id }) => mesh.node.forecast(id)))
  await mesh.until(() => starts.size === WARM_UP_RUNS + runs, { within: '1d' })
  const queued = forecasts.filter(({ state }) => state === 'waiting')
  const accurate = queued.filter(({ task, startsAt }) => {
    const startedAt = starts.get(task) as number
    return startsAt !== null && Math.abs(startsAt - startedAt) <= (startedAt - askedAt) / 5
  })
  return accurate.length / queued.length
}

export async function forecast(runs: number, seed: number, only: string | undefined): Promise<string[]> {
  const names = Object.keys(SCENARIOS)
  if (only !== undefined && !names.includes(only)) return [`--scenario must be one of ${names.join(', ')}`]
  const failures: string[] = []
  for (const name of only === undefined ? names : [only])
    for (const nodes of [1, 3]) {
      const share = await forecastAccuracy(name, nodes, runs, seed)
      const line = `${name}, nodes: ${nodes}: ${(100 * share).toFixed(1)}% of the estimates are within a fifth`
      console.log(line)
      if (!(share >= 0.9)) failures.push(line)
    }
  return failures
}

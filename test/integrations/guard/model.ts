/**
 * What once() and latest() have to answer, by a model of two maps, and the same scripts for every database: one attempt after the other, each
 * committed or rolled back.
 */

import * as fc from 'fast-check'
import { expect } from 'vitest'

export interface Attempt {
  readonly kind: 'once' | 'latest'
  readonly task: string
  readonly instant: number
  readonly fence: string | number
  readonly name: string | undefined
  readonly isCommitted: boolean
}

/** Asks the guard in a transaction of its own, which ends as the attempt says. */
export type Ask = (attempt: Attempt) => Promise<boolean>

export function runOf({ task, instant, fence }: Pick<Attempt, 'task' | 'instant' | 'fence'>): {
  taskId: string
  idempotencyKey: string
  fence: string | number
} {
  return { taskId: task, idempotencyKey: `${task}@${instant}`, fence }
}

/** As a node writes them: its boot, and a number that grows. */
export function fenceText(boot: number, n: number): string {
  return `${String(boot).padStart(10, '0')}-${String(n).padStart(16, '0')}`
}

const attempts = fc.array(
  fc.record({
    kind: fc.constantFrom('once' as const, 'latest' as const),
    // Two that differ in case alone, as some databases hold them for one.
    task: fc.constantFrom('order-1', 'Order-1', 'order-10'),
    instant: fc.integer({ min: 1, max: 2 }),
    fence: fc.oneof(
      fc.integer({ min: 0, max: 12 }),
      fc
        .tuple(
          fc.integer({ min: 1, max: 11 }),
          fc.integer({ min: 1, max: 11 }),
          fc.integer({ min: 0, max: 2 }),
        )
        // The longer ones have a third part, as fences of a log have.
        .map(([boot, n, place]) => `${fenceText(boot, n)}${place === 0 ? '' : `-${place}`}`),
    ),
    name: fc.constantFrom(undefined, 'mail'),
    isCommitted: fc.boolean(),
  }),
  { maxLength: 25 },
)

/** Each script has tasks of its own, so that one table serves all. */
export async function expectAsModel(ask: Ask, numRuns: number): Promise<void> {
  let script = 0
  await fc.assert(
    fc.asyncProperty(attempts, async list => {
      script++
      const done = new Set<string>()
      const greatest = new Map<string, readonly number[]>()
      for (const each of list) {
        const attempt = { ...each, task: `${each.task}-${script}` }
        const run = `${attempt.task} ${attempt.instant} ${attempt.name}`
        const thing = `${attempt.task} ${attempt.name}`
        const expected =
          attempt.kind === 'once'
            ? !done.has(run)
            : !isOlder(numbersOf(attempt.fence), greatest.get(thing) ?? [])
        expect(await ask(attempt), JSON.stringify(attempt)).toBe(expected)
        if (!attempt.isCommitted || !expected) continue
        if (attempt.kind === 'once') done.add(run)
        else greatest.set(thing, numbersOf(attempt.fence))
      }
    }),
    { numRuns },
  )
}

/** [0, n, 0] of a number, [boot, n, place] of a text: boots begin with 1. */
function numbersOf(fence: string | number): readonly number[] {
  if (typeof fence === 'number') return [0, fence, 0]
  const [boot = 0, n = 0, place = 0] = fence.split('-').map(Number)
  return [boot, n, place]
}

function isOlder(a: readonly number[], b: readonly number[]): boolean {
  const at = b.findIndex((each, i) => each !== a[i])
  return at !== -1 && (a[at] as number) < (b[at] as number)
}

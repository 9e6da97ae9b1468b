/**
 * A reference model of once() and latest(). Every database runs the same scripts of sequential attempts, each of which
 * commits or rolls back.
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

/** Calls the guard in a new transaction, then commits or rolls back as the attempt specifies. */
export type Ask = (attempt: Attempt) => Promise<boolean>

export function runOf({ task, instant, fence }: Pick<Attempt, 'task' | 'instant' | 'fence'>): {
  taskId: string
  idempotencyKey: string
  fence: string | number
} {
  return { taskId: task, idempotencyKey: `${task}@${instant}`, fence }
}

/** Formats a fence as a node does: the boot number followed by a counter. */
export function fenceText(boot: number, n: number): string {
  return `${String(boot).padStart(10, '0')}-${String(n).padStart(16, '0')}`
}

const attempts = fc.array(
  fc.record({
    kind: fc.constantFrom('once' as const, 'latest' as const),
    // Two IDs differ only in case, because some databases compare case-insensitively.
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
        // Fences from a consensus log have a third part.
        .map(([boot, n, place]) => `${fenceText(boot, n)}${place === 0 ? '' : `-${place}`}`),
    ),
    name: fc.constantFrom(undefined, 'mail'),
    isCommitted: fc.boolean(),
  }),
  { maxLength: 25 },
)

/** Compares the guard with the model. Each script uses its own task IDs, so all scripts can share one table. */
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

/** Returns [0, n, 0] for a numeric fence and [boot, n, place] for a string. Boot numbers start at 1. */
function numbersOf(fence: string | number): readonly number[] {
  if (typeof fence === 'number') return [0, fence, 0]
  const [boot = 0, n = 0, place = 0] = fence.split('-').map(Number)
  return [boot, n, place]
}

function isOlder(a: readonly number[], b: readonly number[]): boolean {
  const at = b.findIndex((each, i) => each !== a[i])
  return at !== -1 && (a[at] as number) < (b[at] as number)
}

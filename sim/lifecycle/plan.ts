/**
 * Draws the plan of a lifecycle simulation: the operations that a team performs on one installation, in order. Every
 * plan starts with a standalone node and grows it into a mesh.
 */

import type { EngineOptions } from '../../src/engine/config.ts'
import { below, pickOf, SeededRandom } from '../seeded-random.ts'
import { drawEngineOptions } from './engine-options.ts'

export const LIFECYCLE_MIX = 'lifecycle'

/** How a machine leaves permanently: with `drain()`, with a plain `close()`, or by losing its power and its disk. */
export type Removal = 'drain' | 'close' | 'loss'

export type Operation =
  | { readonly kind: 'restart'; readonly times: number; readonly crashShare: number }
  | { readonly kind: 'crash-loop'; readonly times: number }
  | { readonly kind: 'poison'; readonly isRecurring: boolean }
  | { readonly kind: 'grow'; readonly to: number }
  | { readonly kind: 'deploy'; readonly style: 'rolling' | 'stop-all' | 'power-cut' }
  | { readonly kind: 'replace'; readonly by: Removal }
  | { readonly kind: 'shrink'; readonly to: number; readonly by: Exclude<Removal, 'loss'> }
  | { readonly kind: 'restore'; readonly to: number }

export interface Phase {
  readonly operation: Operation
  /** The idle time before the operation. Above 0, the operation begins while the monthly schedules are running. */
  readonly idleMonths: number
  /** Whether the application keeps scheduling tasks. Without traffic, some ranges receive no write for many boots. */
  readonly hasTraffic: boolean
}

export interface LifecyclePlan {
  readonly engine: EngineOptions
  readonly phases: readonly Phase[]
}

export function planLifecycle(seed: number): LifecyclePlan {
  const random = new SeededRandom(`lifecycle plan ${seed}`)
  const phases = drawOperations(random).map(operation => drawPhase(random, operation))
  return { engine: drawEngineOptions(random.fork('engine')), phases }
}

function drawPhase(random: SeededRandom, operation: Operation): Phase {
  // A restore rightly loses or repeats the work that follows its backup, so nothing else happens during a restore.
  if (operation.kind === 'restore') return { operation, idleMonths: 0, hasTraffic: false }
  return {
    operation,
    idleMonths: operation.kind === 'crash-loop' ? 1 : pickOf(random, [0, 0, 1, 3]),
    hasTraffic: random.float() < (operation.kind === 'restart' ? 0.3 : 0.7),
  }
}

function drawOperations(random: SeededRandom): Operation[] {
  const pick = <const T>(...items: T[]): T => pickOf(random, items)
  const restart = (times: number): Operation => ({ kind: 'restart', times, crashShare: pick(0, 0.3, 1) })
  const crashLoop = (): Operation => ({ kind: 'crash-loop', times: pick(2, 2, 3, 4) })
  const poison = (): Operation => ({ kind: 'poison', isRecurring: random.float() < 0.3 })
  const deploy = (): Operation => ({
    kind: 'deploy',
    style: pick('rolling', 'rolling', 'stop-all', 'power-cut'),
  })
  const shrink = (to: number): Operation => ({ kind: 'shrink', to, by: pick('drain', 'close') })
  const maintenance = (size: number): Operation =>
    pick<() => Operation>(
      deploy,
      deploy,
      crashLoop,
      poison,
      () => restart(size === 1 ? pick(20, 70) : pick(4, 4, 4, 10, 20, 70)),
      () => ({ kind: 'replace', by: pick('drain', 'close') }),
      () => ({ kind: 'replace', by: size >= 3 ? pick('drain', 'close', 'loss') : 'drain' }),
    )()

  const peak = pick(2, 2, 2, 3, 3, 3, 3, 4, 5, 7)
  const operations: Operation[] = [
    pick(crashLoop, poison, deploy)(),
    restart(pick(3, 3, 20, 70, 70, 70, 70, 300)),
    { kind: 'grow', to: peak },
  ]
  const sizes = [peak, ...[3, 2, 1].filter(size => size < peak)]
  // Maintenance at every size would double the cost of a seed.
  const maintainedSize = pickOf(
    random,
    sizes.filter(size => size > 1 && size < 7),
  )
  for (const size of sizes) {
    if (size < peak) operations.push(shrink(size))
    if (size === maintainedSize || (size <= 3 && random.float() < 0.3)) operations.push(maintenance(size))
  }
  if (random.float() < 0.3) operations.push({ kind: 'grow', to: pick(2, 3) })
  // A restore replaces the aged stores with new ones, so it comes last.
  operations.push({ kind: 'restore', to: 1 + below(random, 3) })
  return operations
}

export function describeOperation({ kind, ...details }: Operation): string {
  return `${kind} (${Object.entries(details)
    .map(([name, value]) => `${name} ${value}`)
    .join(', ')})`
}

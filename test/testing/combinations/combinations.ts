/** Generates combinations of options, and checks that each keeps all of its promises or is rejected immediately. */

import fc from 'fast-check'
import { isCarillonError } from '../../../src/errors.ts'
import { createTestMesh } from '../../../testing/index.ts'
import { COMMON_PROMISES } from './common-promises.ts'
import { HANDLER_SAMPLES } from './handler-samples.ts'
import { type History, type Sample, START } from './history.ts'
import { Scenario } from './scenario.ts'
import { SCHEDULE_SAMPLES } from './schedule-samples.ts'
import { TASK_SAMPLES } from './task-samples.ts'

/** The samples by name. A name is the option, optionally followed by a colon and a variant. */
const SAMPLES: Record<string, Sample> = { ...SCHEDULE_SAMPLES, ...TASK_SAMPLES, ...HANDLER_SAMPLES }
export const NAMES = Object.keys(SAMPLES)

export const optionOf = (name: string): string => name.replace(/:.*/, '')

/** An option has only one value, but limits add up. A batch handler has no workflow methods. */
function isExpressible(names: readonly string[]): boolean {
  if (names.includes('batch') && names.includes('workflow')) return false
  return new Set(names.map(name => (name.startsWith('limit.') ? name : optionOf(name)))).size === names.length
}

export function laterPartnersOf(name: string): string[] {
  return NAMES.slice(NAMES.indexOf(name) + 1).filter(other => isExpressible([name, other]))
}

/** Draws combinations with the seed of the property tests. */
export function drawCombinations(size: number, count: number): string[][] {
  const arbitrary = fc.subarray(NAMES, { minLength: size, maxLength: size }).filter(isExpressible)
  return fc.sample(fc.noBias(arbitrary), count)
}

function withRequirements(given: readonly string[]): Map<string, Sample> {
  const names = new Set(given)
  // Add the unavoidable samples first, because they may also satisfy a choice.
  for (const hasChoice of [false, true])
    for (const name of names) {
      const needs = SAMPLES[name]?.needs ?? []
      const [first] = needs
      if (first !== undefined && needs.length > 1 === hasChoice && !needs.some(each => names.has(each)))
        names.add(first)
    }
  return new Map(Object.entries(SAMPLES).filter(([name]) => names.has(name)))
}

const TIMINGS = ['after', 'at', 'every', 'cron', 'rrule', 'when', 'debounce', 'throttle']
/** The only samples that may be rejected together. */
const CONFLICTS: Record<string, readonly string[]> = {
  ...Object.fromEntries(TIMINGS.map(name => [name, TIMINGS])),
  when: [...TIMINGS, 'only', 'except', 'misfire:skip'],
  id: ['key'],
  keyTtl: ['debounce', 'throttle'],
  inOrder: ['id', 'every', 'cron', 'rrule', 'when', 'debounce', 'throttle'],
  retry: ['guarantee:at-most-once'],
}

function hasConflict(names: readonly string[]): boolean {
  return names.some(name => names.some(other => other !== name && CONFLICTS[name]?.includes(other)))
}

/** Runs the combinations, and describes each broken promise. */
export async function brokenPromises(combinations: ReadonlyArray<readonly string[]>): Promise<string[]> {
  const broken: string[] = []
  for (const names of combinations) broken.push(...(await check(names)))
  return broken
}

async function check(names: readonly string[]): Promise<string[]> {
  const samples = withRequirements(names)
  const mesh = await createTestMesh({ startAt: START, handlerMs: 60_000 })
  const scenario = new Scenario(mesh, samples)
  const broken: string[] = []
  const report = (error: unknown): void => void broken.push(`${names.join(' + ')}: ${String(error)}`)
  try {
    await scenario.begin()
    await scenario.run()
    const checks = [...COMMON_PROMISES, ...[...samples.values()].map(({ check }) => check)]
    // The asynchronous checks come last, because they may add to the history.
    for (const check of checks.toSorted((a, b) => Number(isAsync(a)) - Number(isAsync(b))))
      await Promise.resolve(scenario).then(check).catch(report)
  } catch (error) {
    const isRejection = scenario.calls.length === 0 && isCarillonError(error, 'INVALID')
    if (!isRejection || !hasConflict([...samples.keys()])) report(error)
  } finally {
    await mesh.close()
  }
  return broken
}

function isAsync(check: (history: History) => unknown): boolean {
  return check.constructor.name === 'AsyncFunction'
}

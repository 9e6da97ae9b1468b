/**
 * Validation, storage and cycle detection for `when: { all }`. Such a task runs whenever all of its dependencies have
 * completed since its previous run. The execution logic is in engine/runs/when.
 *
 * The schedule is stored as an interval that starts in the year 9999. Other scheduling code, including that of older
 * releases, therefore sees a task that is never due. The public API exposes the same form, because existing
 * applications expect only three kinds of schedule.
 */

import { CarillonError } from '../../errors.ts'
import { NAME_PATTERN } from './ids.ts'
import { invalid } from './options/invalid-input.ts'
import type { EverySchedule, Schedule } from './schedule/schedule.ts'

/** The other tasks that must complete before a task runs. */
export interface WhenOptions {
  /** The ids of 1 to 32 tasks that must all complete first. These tasks do not have to exist yet. */
  readonly all: readonly string[]
}

type DependencySchedule = EverySchedule & { readonly when: WhenOptions }

/** Maximum dependencies per task, which ensures that their ids fit into the stored schedule. */
const DEPENDENCIES_MAX = 32
const YEAR_9999 = Date.UTC(9999, 0, 1)
/** Maximum number of tasks that the search for a dependency cycle visits. */
const CYCLE_SEARCH_TASKS_MAX = 1000

/** Validates the `when` option and converts it to a stored schedule. Throws INVALID. */
export function toDependencySchedule(when: unknown, id: string | undefined, field: string): EverySchedule {
  const all = validateWhen(when, field)
  if (id !== undefined && all.includes(id)) throw cycleError([id, id], field)
  return { kind: 'every', everyMs: YEAR_9999, from: 'phase', anchor: 0, start: YEAR_9999, when: { all } }
}

function validateWhen(when: unknown, field: string): readonly string[] {
  const { all, ...others } = (when ?? {}) as { all?: unknown }
  if (Array.isArray(when) || (typeof when === 'string' && /^[A-Za-z]/.test(when)))
    throw invalid(
      field,
      when,
      `{ all: ${JSON.stringify([when].flat())} } to depend on other tasks. To run at a given time, use \`at\``,
    )
  if (typeof when !== 'object' || when instanceof Date)
    throw invalid(field, when, '{ all: [task ids] }. To run at a given time, use `at`')
  const [other] = Object.keys(others)
  if (other !== undefined)
    throw invalid(
      `${field}.${other}`,
      others[other as never],
      'this option to be omitted, because `when` supports only `all`',
    )
  if (!Array.isArray(all) || all.length === 0 || all.length > DEPENDENCIES_MAX)
    throw invalid(`${field}.all`, all, `the ids of 1 to ${DEPENDENCIES_MAX} tasks, like ['load', 'rates']`)
  for (const [i, id] of all.entries()) {
    const at = `${field}.all[${i}]`
    if (typeof id?.id === 'string')
      throw invalid(at, id, 'a task id. Pass task.id instead of the task object')
    if (typeof id !== 'string' || !NAME_PATTERN.test(id)) throw invalid(at, id, 'the id of a task')
    if (all.indexOf(id) < i) throw invalid(at, id, 'each id to appear only once')
  }
  return [...all]
}

export function isDependencySchedule(schedule: Schedule): schedule is DependencySchedule {
  return schedule.kind === 'every' && schedule.when !== undefined
}

/** Returns the ids of the task's dependencies, or undefined if the task does not use `when`. */
export function dependencyIdsOf(schedule: Schedule): readonly string[] | undefined {
  return isDependencySchedule(schedule) ? schedule.when.all : undefined
}

/** Formats a list such as 'load, rates and stock'. */
export function formatIdList(ids: readonly string[]): string {
  return ids.length < 2 ? ids.join('') : `${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`
}

export function describeDependencies(all: readonly string[]): string {
  return `when ${formatIdList(all)} ${all.length === 1 ? 'has' : 'have'} completed`
}

/** Returns the shortest dependency cycle through the task, with `id` at both ends, or undefined if none is found. */
export async function findDependencyCycle(
  id: string,
  loadDependencies: (id: string) => Promise<readonly string[] | undefined>,
): Promise<readonly string[] | undefined> {
  const seen = new Set<string>()
  for (let paths = [[id]]; paths.length > 0 && seen.size < CYCLE_SEARCH_TASKS_MAX; ) {
    const lists = await Promise.all(paths.map(path => loadDependencies(path.at(-1) as string)))
    const longer: string[][] = []
    for (const [i, path] of paths.entries())
      for (const next of lists[i] ?? []) {
        if (next === id) return [...path, id]
        if (!seen.has(next)) longer.push([...path, next])
        seen.add(next)
      }
    paths = longer
  }
  return undefined
}

export function cycleText([id, ...rest]: readonly string[]): string {
  return `"${id}" waits for ${rest.map(each => `"${each}"`).join(', which waits for ')}`
}

export function cycleError(cycle: readonly string[], field: string): CarillonError {
  return new CarillonError(
    'INVALID',
    `${field} creates a dependency cycle: ${cycleText(cycle)}. Remove one of these dependencies.`,
    {
      field,
    },
  )
}

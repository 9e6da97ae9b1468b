/**
 * Validation, storage and cycle detection for `when`. Such a task runs whenever all, or any, of its dependencies have
 * completed since its previous run. The execution logic is in engine/runs/when.
 *
 * The schedule is stored as an interval that starts in the year 9999. Other scheduling code, including that of older
 * releases, therefore sees a task that is never due. The public API exposes the same form, because existing
 * applications expect only three kinds of schedule.
 */

import { CarillonError } from '../../../errors.ts'
import { NAME_PATTERN } from '../ids/ids.ts'
import { invalid } from '../options/invalid-input.ts'
import { PERIODS, type Period } from './period.ts'
import type { EverySchedule, Schedule } from './schedule.ts'

/** The other tasks that must complete before a task runs. */
export interface WhenOptions {
  /** The ids of 1 to 32 tasks that must all complete first. These tasks do not have to exist yet. */
  readonly all: readonly string[]
  /**
   * Runs the task once for each hour, day, week or month, when the dependencies' runs that were scheduled in that
   * period have completed. Periods use the task's `tz`, and `run.scheduledAt` is the start of the period.
   * @default completions count regardless of their scheduled time
   */
  readonly per?: Period | undefined
  /** Cannot be combined with `all`. */
  readonly any?: undefined
}

/** The other tasks of which one must complete before a task runs. */
export interface WhenAnyOptions {
  /** The ids of 1 to 32 tasks. A completion of any of these tasks starts a run. */
  readonly any: readonly string[]
  /** Runs the task only for the first completion among the runs scheduled in each hour, day, week or month. */
  readonly per?: Period | undefined
  /** Cannot be combined with `any`. */
  readonly all?: undefined
}

/** Either form of a task's `when` option. */
export type Dependencies = WhenOptions | WhenAnyOptions

type StoredWhen = NonNullable<EverySchedule['when']>
export type DependencySchedule = EverySchedule & { readonly when: StoredWhen }

/** Maximum dependencies per task, which ensures that their ids fit into the stored schedule. */
const DEPENDENCIES_MAX = 32
const YEAR_9999 = Date.UTC(9999, 0, 1)
/** Maximum number of tasks that the search for a dependency cycle visits. */
const CYCLE_SEARCH_TASKS_MAX = 1000

/** Validates the `when` option and converts it to a stored schedule. Throws INVALID. */
export function toDependencySchedule(when: unknown, id: string | undefined, field: string): EverySchedule {
  const stored = validateWhen(when, field)
  if (id !== undefined && awaitedIds(stored).includes(id)) throw cycleError([id, id], field)
  return { kind: 'every', everyMs: YEAR_9999, from: 'phase', anchor: 0, start: YEAR_9999, when: stored }
}

function validateWhen(when: unknown, field: string): StoredWhen {
  const { all, any, per, ...others } = (when ?? {}) as Partial<Record<keyof StoredWhen, unknown>>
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
      'this option to be omitted, because `when` supports only `all`, `any` and `per`',
    )
  if (all !== undefined && any !== undefined)
    throw invalid(`${field}.any`, any, 'either `all` or `any`, but not both')
  const ids =
    any === undefined
      ? { all: validateIds(all, `${field}.all`) }
      : { all: [], any: validateIds(any, `${field}.any`) }
  if (per === undefined) return ids
  const period = PERIODS.find(each => each === per)
  if (period === undefined) throw invalid(`${field}.per`, per, "'hour', 'day', 'week' or 'month'")
  return { ...ids, per: period }
}

function validateIds(all: unknown, field: string): readonly string[] {
  if (!Array.isArray(all) || all.length === 0 || all.length > DEPENDENCIES_MAX)
    throw invalid(field, all, `the ids of 1 to ${DEPENDENCIES_MAX} tasks, like ['load', 'rates']`)
  for (const [i, id] of all.entries()) {
    const at = `${field}[${i}]`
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
  return isDependencySchedule(schedule) ? awaitedIds(schedule.when) : undefined
}

export function awaitedIds({ all, any }: StoredWhen): readonly string[] {
  return any ?? all
}

/** Returns how many dependencies must complete before the task runs. */
export function requiredCount({ all, any }: StoredWhen | WhenAnyOptions): number {
  return any === undefined ? (all?.length ?? 0) : 1
}

/** Returns the task's `when.per` option, if it has one. */
export function periodUnitOf(schedule: Schedule): Period | undefined {
  return isDependencySchedule(schedule) ? schedule.when.per : undefined
}

/** Formats a list such as 'load, rates and stock'. */
export function formatIdList(ids: readonly string[], conjunction = 'and'): string {
  return ids.length < 2 ? ids.join('') : `${ids.slice(0, -1).join(', ')} ${conjunction} ${ids.at(-1)}`
}

export function describeDependencies({ when, tz }: DependencySchedule): string {
  const ids = formatIdList(awaitedIds(when), when.any === undefined ? 'and' : 'or')
  const period = when.per === undefined ? '' : `, once per ${when.per}${tz === undefined ? '' : ` (${tz})`}`
  return `when ${ids} ${requiredCount(when) === 1 ? 'has' : 'have'} completed${period}`
}

type LoadDependencies = (id: string) => Promise<readonly string[] | undefined>
/** The dependencies of each task. */
type Graph = ReadonlyMap<string, readonly string[]>

/**
 * Returns the shortest dependency cycle through the first of these tasks that has one, with that task at both ends.
 * Returns undefined if none is found.
 */
export async function findDependencyCycle(
  ids: readonly string[],
  loadDependencies: LoadDependencies,
): Promise<readonly string[] | undefined> {
  const graph = await loadGraph(ids, loadDependencies)
  // Only a cycle survives the removal of its ends in both directions, so a long chain costs no search per task.
  const core = reversed(withoutDeadEnds(reversed(withoutDeadEnds(graph))))
  for (const id of ids) {
    const pathTo = new Map<string, string | undefined>([[id, undefined]])
    for (const last of pathTo.keys())
      for (const next of core.get(last) ?? []) {
        if (next === id) return [...pathOf(pathTo, last), id]
        if (!pathTo.has(next)) pathTo.set(next, last)
      }
  }
  return undefined
}

async function loadGraph(ids: readonly string[], loadDependencies: LoadDependencies): Promise<Graph> {
  const graph = new Map<string, readonly string[]>()
  for (let level = ids; level.length > 0 && graph.size < CYCLE_SEARCH_TASKS_MAX * ids.length; ) {
    const lists = (await Promise.all(level.map(id => loadDependencies(id)))).map(list => list ?? [])
    for (const [i, id] of level.entries()) graph.set(id, lists[i] as readonly string[])
    level = [...new Set(lists.flat())].filter(id => !graph.has(id))
  }
  return graph
}

function reversed(graph: Graph): Graph {
  const result = new Map<string, string[]>(Array.from(graph.keys(), id => [id, []]))
  for (const [id, dependencies] of graph) for (const each of dependencies) result.get(each)?.push(id)
  return result
}

/** Removes the tasks from which no cycle can be reached. */
function withoutDeadEnds(graph: Graph): Graph {
  const dependents = reversed(graph)
  const open = new Map(Array.from(graph, ([id, all]) => [id, all.filter(each => graph.has(each)).length]))
  const ends = new Set([...graph.keys()].filter(id => open.get(id) === 0))
  for (const end of ends)
    for (const id of dependents.get(end) ?? []) {
      open.set(id, (open.get(id) as number) - 1)
      if (open.get(id) === 0) ends.add(id)
    }
  return new Map([...graph].filter(([id]) => !ends.has(id)))
}

function pathOf(predecessors: ReadonlyMap<string, string | undefined>, last: string): string[] {
  const path: string[] = []
  for (let id: string | undefined = last; id !== undefined; id = predecessors.get(id)) path.push(id)
  return path.reverse()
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

/**
 * `when: { all }`: a task that runs once each of some others has completed since its last run. Here is how it is stored, and what makes a circle;
 * runs/when.ts carries it out.
 *
 * It is stored as an interval that begins in the year 9999. So all that looks at schedules takes it for a task with nothing due, and so does a node
 * of an earlier version, which never runs it. Callers see it so as well: released programs count on three kinds.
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

type WhenSchedule = EverySchedule & { readonly when: WhenOptions }

/** Their ids fit into the text of a schedule. */
const AWAITED_MAX = 32
const YEAR_9999 = Date.UTC(9999, 0, 1)
/** So many tasks are looked at in search of a circle. */
const WALKED_MAX = 1000

/** Throws INVALID. */
export function storedWhen(when: unknown, id: string | undefined, field: string): EverySchedule {
  const all = checkedWhen(when, field)
  if (id !== undefined && all.includes(id)) throw circleError([id, id], field)
  return { kind: 'every', everyMs: YEAR_9999, from: 'phase', anchor: 0, start: YEAR_9999, when: { all } }
}

function checkedWhen(when: unknown, field: string): readonly string[] {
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
  if (!Array.isArray(all) || all.length === 0 || all.length > AWAITED_MAX)
    throw invalid(`${field}.all`, all, `the ids of 1 to ${AWAITED_MAX} tasks, like ['load', 'rates']`)
  for (const [i, id] of all.entries()) {
    const at = `${field}.all[${i}]`
    if (typeof id?.id === 'string')
      throw invalid(at, id, 'a task id. Pass task.id instead of the task object')
    if (typeof id !== 'string' || !NAME_PATTERN.test(id)) throw invalid(at, id, 'the id of a task')
    if (all.indexOf(id) < i) throw invalid(at, id, 'each id to appear only once')
  }
  return [...all]
}

export function isWhen(schedule: Schedule): schedule is WhenSchedule {
  return schedule.kind === 'every' && schedule.when !== undefined
}

/** The ids that the task waits for; undefined: it is of another kind. */
export function awaitedOf(schedule: Schedule): readonly string[] | undefined {
  return isWhen(schedule) ? schedule.when.all : undefined
}

/** 'load, rates and stock'. */
export function idsText(ids: readonly string[]): string {
  return ids.length < 2 ? ids.join('') : `${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`
}

export function whenText(all: readonly string[]): string {
  return `when ${idsText(all)} ${all.length === 1 ? 'has' : 'have'} completed`
}

/** The shortest way on which the task waits for itself, with its id at both ends; undefined: there is none. */
export async function circleOf(
  id: string,
  awaited: (id: string) => Promise<readonly string[] | undefined>,
): Promise<readonly string[] | undefined> {
  const seen = new Set<string>()
  for (let ways = [[id]]; ways.length > 0 && seen.size < WALKED_MAX; ) {
    const lists = await Promise.all(ways.map(way => awaited(way.at(-1) as string)))
    const longer: string[][] = []
    for (const [i, way] of ways.entries())
      for (const next of lists[i] ?? []) {
        if (next === id) return [...way, id]
        if (!seen.has(next)) longer.push([...way, next])
        seen.add(next)
      }
    ways = longer
  }
  return undefined
}

export function circleText([id, ...rest]: readonly string[]): string {
  return `"${id}" waits for ${rest.map(each => `"${each}"`).join(', which waits for ')}`
}

export function circleError(circle: readonly string[], field: string): CarillonError {
  return new CarillonError(
    'INVALID',
    `${field} creates a dependency cycle: ${circleText(circle)}. Remove one of these dependencies.`,
    {
      field,
    },
  )
}

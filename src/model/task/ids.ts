/**
 * Ids as branded strings: a TaskId cannot be passed in place of a handler's name.
 *
 * A run's id is its idempotency key: `taskId@scheduledAt`, and `taskId~life@scheduledAt` if an ended id was created again,
 * so that no two occurrences ever share one. `@ ~ /` are not allowed in users' ids, so the three parts, and the ids of
 * follow-ups (`runId/k`), can't collide with a task's.
 */

import { hash32, rangeOf } from '../../lib/hash.ts'

type TaskId = string & { readonly __brand: 'TaskId' }
type RunId = string & { readonly __brand: 'RunId' }

/** The names that users may give to tasks and handlers. Not '.' and '..', as URLs can't contain them. */
export const NAME_PATTERN = /^(?!\.{1,2}$)[A-Za-z0-9_.:-]{1,200}$/

/** Instants are epoch milliseconds; `life` tells the lives of an id apart, and is left out for the first one. */
export function runIdOf(taskId: string, life: number, firstLife: boolean, instant: number): RunId {
  return (firstLife ? `${taskId}@${instant}` : `${taskId}~${life}@${instant}`) as RunId
}

/** The parts of a run id; undefined if it is not one. */
export function parseRunId(
  runId: string,
): { taskId: TaskId; life: number | undefined; instant: number } | undefined {
  const at = runId.lastIndexOf('@')
  if (at <= 0) return undefined
  const instant = Number(runId.slice(at + 1))
  if (!Number.isSafeInteger(instant) || String(instant) !== runId.slice(at + 1)) return undefined
  const head = runId.slice(0, at)
  const tilde = head.lastIndexOf('~')
  if (tilde <= 0 || head.indexOf('/', tilde) !== -1)
    return { taskId: head as TaskId, life: undefined, instant }
  const life = Number(head.slice(tilde + 1))
  return Number.isSafeInteger(life) ? { taskId: head.slice(0, tilde) as TaskId, life, instant } : undefined
}

const BACKFILL = /^(.+)\/backfill(?:\.[\w-]+)?\/-?\d+\.\d+$/

/** The task of which this one backfills an instant; undefined: it is no backfill. */
export function backfilledOf(id: string): string | undefined {
  return id.includes('/backfill') ? BACKFILL.exec(id)?.[1] : undefined
}

// --- Tasks with `inOrder` run one after the other, those of one handler and tenant: they are a sequence. All of them lie in one range, so that
// its owner sees them all, and needs nobody else to keep their order (engine/runs/in-order.ts). So their ids are chosen: the first that falls into
// the place of the sequence, which is one of 256 equal parts of the hash space.

/** A store has at most as many ranges, so each place is in one of them. */
const PLACES = 256
/** That none of so many ids has the place will never happen. */
const TRIES_MAX = 0x1_0000

/** Where the tasks of a sequence lie, 0 to 255. */
export function placeOf(name: string, tenant: string): number {
  return rangeOf(`${hash32(name)}:${hash32(tenant)}`, PLACES)
}

/** Where an id lies. */
export function placeOfId(id: string): number {
  return rangeOf(id, PLACES)
}

export function isAt(place: number, id: string): boolean {
  return placeOfId(id) === place
}

/** The first of the ids that has the place. */
export function idAt(place: number, make: (n: number) => string): string {
  for (let n = 0; n < TRIES_MAX; n++) {
    const id = make(n)
    if (isAt(place, id)) return id
  }
  throw new Error(`no id is at place ${place}`)
}

/** The key of a task in order counts for its tenant. */
export function inOrderKey(key: string, tenant: string | undefined): string {
  return `${key}\0${tenant}`
}

/** The id of a keyed task. `hashed`: that of its key, made as for others. */
export function keyedIdAt(place: number, hashed: string): string {
  return idAt(place, n => `${hashed.slice(0, -4)}${n.toString(16).padStart(4, '0')}`)
}

/**
 * The judge of a world with clients (world.ts). While a client lives and finds a node in time, nothing of it begins twice, and all that it says
 * arrives once. If it does not, its runs end all the same.
 */

import { isCarillonError } from '../../../../src/errors.ts'
import type { RunView } from '../../../../src/model/task/views.ts'
import { type ClientWorld, type Entry, LIMIT, LINES, type Planned, STEPS } from './world.ts'

/** A client may need 7 s to see that its gateway is silent, and asks about left attempts each 2 s. */
const TOLD_MS = 12_000
/** A client that finds no node gives its attempts up 20 s after that. */
const GIVEN_UP_MS = 30_000

/** A node may need 20 s to see that a client is silent, and waits 5 s for it then. */
const SILENT_MS = 30_000

/** What is wrong, each with its kind before a colon. */
export async function judge(world: ClientWorld): Promise<string[]> {
  const { bed, user, tasks } = world
  const wrong: string[] = []
  for (const task of tasks) {
    const [run] = await bed.done(user.api.runs(task.id).catch(none), 20_000)
    const entries = world.entries.filter(entry => entry.task === task.id)
    if (run === undefined && entries.length === 0) continue
    const lines = (await bed.done(user.api.logs(task.id), 20_000)).map(({ line }) => line)
    const story = entries.map(
      ({ client, step = '', attempt, at, endedAt }) =>
        `${client.name} #${attempt} ${step} ${at.toFixed(1)}-${endedAt.toFixed(1)}`,
    )
    for (const what of ofTask(world, task, run, entries, lines))
      wrong.push(
        `${what}: ${JSON.stringify(task)}, ${run?.state} in attempt ${run?.attempt}; ${story.join(', ')}; ${lines}`,
      )
  }
  return [...wrong, ...overLimit(world)]
}

/** It was refused while its node was away. */
function none(error: unknown): [] {
  if (isCarillonError(error, 'NOT_FOUND')) return []
  throw error
}

function* ofTask(
  world: ClientWorld,
  task: Planned,
  run: RunView | undefined,
  entries: readonly Entry[],
  lines: readonly string[],
): Generator<string> {
  if (!['completed', 'cancelled', 'unknown'].includes(run?.state ?? '')) yield 'stuck'
  const isTwice = new Set(entries.map(({ step }) => step)).size < entries.length
  if (isTwice && task.guarantee === 'at-most-once') yield 'twice, though at most once'
  for (const entry of entries) {
    const cut = world.struck.find(
      ({ fault, client, from }) => fault === 'client-cut-off' && client === entry.client && entry.at <= from,
    )
    if (cut !== undefined && entry.endedAt > cut.from + GIVEN_UP_MS && !entry.client.process.isDead)
      yield 'not given up'
  }
  if (entries.some(entry => isAbandoned(world, entry))) return
  if (isTwice) yield 'twice'
  if (run?.state === 'cancelled') {
    if (entries.some(({ endedAt }) => endedAt > task.cancelledAt + TOLD_MS)) yield 'not told'
    if (entries.some(({ reason }) => reason !== '' && reason !== 'the run was cancelled'))
      yield 'told otherwise'
    return
  }
  if (entries.some(({ abortedAt, endedAt }) => abortedAt <= endedAt)) yield 'aborted'
  if (run?.state === 'unknown') {
    // Its claim was written, and it was on its way when the way broke.
    const isBetween = entries.length === 0 || (task.name === 'stepped' && entries.length === 2)
    const { endedAt } = run
    const isBroken = world.struck.some(
      ({ fault, from, until }) =>
        fault !== 'close' && isWithin(world, endedAt, from, Math.max(until, from + SILENT_MS)),
    )
    if (!isBetween || !isBroken) yield 'unknown'
  }
  if (run?.state !== 'completed') return
  if (run.result !== entries.at(-1)?.client.name) yield 'another result'
  if (task.name === 'stepped') {
    if (entries.length < STEPS) yield 'a step left out'
    return
  }
  if (
    lines.join() !== Array.from({ length: LINES }, (_, i) => `line ${i}`).join() &&
    !isJustEnded(world, entries)
  )
    yield 'other lines'
  if (!world.followed.has(task.id)) yield 'no follow-up'
}

function isWithin({ bed }: ClientWorld, instant: number | null, from: number, until: number): boolean {
  const at = (instant ?? 0) - bed.clock.now() + bed.now
  return at >= from - 1 && at <= until
}

/** Its client died, or found no node, before its end was safe. */
function isAbandoned({ struck }: ClientWorld, entry: Entry): boolean {
  return struck.some(
    ({ client, from, until }) => client === entry.client && entry.endedAt >= from - 2500 && entry.at <= until,
  )
}

/** A node that is killed takes the notes of its last second along. */
function isJustEnded({ struck }: ClientWorld, entries: readonly Entry[]): boolean {
  const endedAt = entries.at(-1)?.endedAt ?? 0
  return struck.some(
    ({ fault, from }) =>
      (fault === 'kill' || fault === 'power-cut') && endedAt <= from && endedAt > from - 1500,
  )
}

function overLimit(world: ClientWorld): string[] {
  // A cancel frees the permit before a client that is away hears of it.
  const limited = new Set(
    world.tasks
      .filter(({ name, cancelledAt }) => name === 'limited' && !Number.isFinite(cancelledAt))
      .map(({ id }) => id),
  )
  const entries = world.entries.filter(entry => limited.has(entry.task) && !isAbandoned(world, entry))
  return entries.flatMap(({ task, at }) => {
    const others = entries.filter(each => each.at <= at && each.endedAt > at)
    return others.length > LIMIT
      ? `over the limit: ${task} at ${at}, with ${others.map(each => each.task)}`
      : []
  })
}

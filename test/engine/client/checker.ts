/**
 * The invariant checker for client simulations (world.ts). If a client survives and reconnects in time, its runs start
 * once and its reports arrive once. Otherwise its runs must still finish.
 */

import { isCarillonError } from '../../../src/errors.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { type ClientWorld, type Entry, LIMIT, LINES, type Planned, STEPS } from './world.ts'

/**
 * The deadline for delivering a cancel. A client needs up to 7 s to detect a silent gateway, then polls for its
 * detached attempts every 2 s.
 */
const TOLD_MS = 12_000
/** A client that finds no other node aborts its attempts 20 s after it detects a silent gateway. */
const GIVEN_UP_MS = 30_000

/** A node needs up to 20 s to detect a silent client, then waits another 5 s. */
const SILENT_MS = 30_000

/** Returns the violations, each formatted as `kind: details`. */
export async function findViolations(world: ClientWorld): Promise<string[]> {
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

/** Treats NOT_FOUND as no runs, because scheduling can fail while a node is down. */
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
    // `unknown` is allowed only if a fault interrupted the delivery of a claimed run.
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

/** Whether the client crashed or was isolated before the outcome was durable. */
function isAbandoned({ struck }: ClientWorld, entry: Entry): boolean {
  return struck.some(
    ({ client, from, until }) => client === entry.client && entry.endedAt >= from - 2500 && entry.at <= until,
  )
}

/** Whether the run ended just before a node crash, which may lose the last second of logs. */
function isJustEnded({ struck }: ClientWorld, entries: readonly Entry[]): boolean {
  const endedAt = entries.at(-1)?.endedAt ?? 0
  return struck.some(
    ({ fault, from }) =>
      (fault === 'kill' || fault === 'power-cut') && endedAt <= from && endedAt > from - 1500,
  )
}

function overLimit(world: ClientWorld): string[] {
  // Exclude cancelled runs, whose permits are released before a disconnected client learns of the cancel.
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

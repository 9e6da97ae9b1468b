/**
 * Compares a crontab with the copies that other hosts may have loaded. A task continues while another host may have
 * its line. Other findings are only warnings, because an outdated copy looks the same as a rollback.
 */

import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { isCarillonError, isTransientError } from '../../errors.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { commandOf } from '../../model/task/task-label.ts'
import type { TaskView } from '../../model/task/views.ts'
import { pluralize } from '../arguments.ts'
import { type ImportPlan, importTag, tasksNewerThan } from '../crontab/import-plan.ts'
import type { TaskCalls } from './daemon.ts'

/** The search for duplicate commands ignores the shell tasks beyond this number. */
const COMPARED_TASKS_MAX = 1000

const CONNECTING_POLL_MS = 250
const CONNECTING_POLLS_MAX = 20
const WITHDRAWAL_POLL_MS = 100
/** A host that has not withdrawn a line after this time keeps the line. */
const WITHDRAWAL_MS_MAX = 2000

/** Returns, by task ID, the name of another host whose crontab may have the task's line. */
export async function findOtherHosts(
  node: TaskCalls,
  tasks: ImportPlan['gone'],
  ownHost: string,
): Promise<ReadonlyMap<string, string>> {
  if (tasks.length === 0) return new Map()
  for (let polls = 0; polls < CONNECTING_POLLS_MAX; polls++) {
    const { crontabHosts = [], isComplete, isHostDown } = await node.crontabHosts(tasks.map(({ id }) => id))
    const unknown = isHostDown === true ? tasks.map(({ id }) => [id, 'a host that is down'] as const) : []
    if (isComplete) return new Map([...unknown, ...crontabHosts.filter(([, host]) => host !== ownHost)])
    await sleep(REAL_TIME, CONNECTING_POLL_MS)
  }
  return new Map(tasks.map(({ id }) => [id, 'a host that is still connecting']))
}

/**
 * Repeats `findOtherHosts` until no other host has one of the lines, for a limited time. Hosts that reload together would
 * otherwise all leave a deleted line to each other.
 */
export async function waitForWithdrawal(
  node: TaskCalls,
  tasks: ImportPlan['gone'],
  ownHost: string,
): Promise<ReadonlyMap<string, string>> {
  for (const until = performance.now() + WITHDRAWAL_MS_MAX; ; await sleep(REAL_TIME, WITHDRAWAL_POLL_MS)) {
    const isLast = performance.now() >= until
    const hosts = await findOtherHosts(node, tasks, ownHost)
    if (hosts.size === 0 || isLast) return hosts
  }
}

/** Describes a change after `writtenAt` that the plan would undo, if there is one. */
export async function findNewerChange(
  node: TaskCalls,
  writtenAt: number,
  plan: ImportPlan,
  existing: readonly TaskView[],
): Promise<string | undefined> {
  const newer = tasksNewerThan(writtenAt, plan, existing)
  if (newer.length > 0)
    return `${pluralize(newer.length, 'task')} that it would cancel or change, such as ${newer[0]?.id}`
  for (const { id, verdict } of plan.lines) {
    if (verdict !== 'added') continue
    const runs = await node.runs(id).catch((error: unknown) => {
      if (isCarillonError(error, 'NOT_FOUND')) return []
      throw error
    })
    if (runs.some(({ state, endedAt }) => state === 'cancelled' && (endedAt ?? 0) > writtenAt))
      return `the cancellation of ${id}, which it would add again`
  }
  return undefined
}

/** Finds the tasks of other crontabs that have the command of an added line. Returns their IDs by line number. */
export async function findDuplicateCommands(
  node: TaskCalls,
  name: string,
  plan: ImportPlan,
): Promise<Map<number, string>> {
  const added = plan.lines.filter(({ verdict }) => verdict === 'added')
  const lineByCommand = new Map(added.map(({ command, line }) => [command, line]))
  const found = new Map<number, string>()
  if (added.length === 0) return found
  let count = 0
  try {
    for await (const { id, payload, policy } of node.tasks({ name: 'command' })) {
      if (++count > COMPARED_TASKS_MAX) break
      if (!id.startsWith('crontab:') || policy.tags?.includes(importTag(name))) continue
      const line = lineByCommand.get(commandOf(payload))
      if (line !== undefined) found.set(line, id)
    }
  } catch (error) {
    if (!isTransientError(error)) throw error
  }
  return found
}

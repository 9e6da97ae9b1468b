/**
 * Extracts the task, ranges, nodes and time span from the first line of a checker's message. Parsing the text means
 * that checkers need no structured output format.
 */

import { rangeOf } from '../../src/lib/hash.ts'
import type { Recording, Violation } from './recording.ts'

/** Matches a time in a mesh checker's message, such as `61.250 s`, but not a duration such as `for 5.000 s`. */
const TIME_IN_SECONDS_PATTERN = /(?<!for )\b(\d+\.\d{3}) s\b/g
/** Matches a time in milliseconds in a standalone simulation's message, such as `at 61250.125`. */
const TIME_IN_MS_PATTERN = /\b(?:at|of) (\d+\.\d{3})\b(?! s\b)/g

export function violationsOf(faults: readonly string[], recording: Recording): Violation[] {
  const tasks = [...new Set(recording.items.flatMap(({ task }) => (task === undefined ? [] : [task])))]
  return faults.map(fault => violationOf(fault, recording, tasks))
}

function violationOf(fault: string, recording: Recording, tasks: readonly string[]): Violation {
  const [first = '', ...lines] = fault.split('\n')
  const [, checker = '', message = first] = /^([a-z-]+): (.*)$/.exec(first) ?? []
  const task = taskIn(message, tasks)
  const ranges = new Set([...message.matchAll(/\branges? (\d+)\b/g)].map(([, range]) => Number(range)))
  if (task !== undefined && recording.ranges > 0) ranges.add(rangeOf(task, recording.ranges))
  const { from, to } = timeSpanOf(message, task, recording)
  return {
    checker,
    text: message,
    more: lines.join('\n'),
    task,
    ranges: [...ranges].filter(range => range < recording.ranges),
    lanes: lanesIn(message, recording),
    from,
    to,
  }
}

/** Returns the longest task ID in the message, because one ID may be a prefix of another. */
function taskIn(message: string, tasks: readonly string[]): string | undefined {
  let found: string | undefined
  for (const task of tasks) {
    const at = message.indexOf(task)
    if (at < 0 || task.length <= (found?.length ?? 0)) continue
    const [before, after] = [message[at - 1] ?? ' ', message[at + task.length] ?? ' ']
    // Allow `@` after the ID, so that a run ID such as key-3@1735689600000 matches its task.
    if (!/[\w-]/.test(before) && !/[\w-]/.test(after)) found = task
  }
  return found
}

function lanesIn(message: string, { lanes }: Recording): number[] {
  const names = [...message.matchAll(/\bn(?:ode )?(\d+)\b/g)].map(([, number]) => `n${number}`)
  const clients = [...message.matchAll(/\bclient (\d+)\b/g)].map(([name]) => name)
  const found = [...names, ...clients].map(name => lanes.findIndex(lane => lane.name === name))
  return [...new Set(found)].filter(lane => lane >= 0)
}

function timeSpanOf(
  message: string,
  task: string | undefined,
  { items, from, to }: Recording,
): { from: number; to: number } {
  const isInRun = (at: number): boolean => at >= from - 1 && at <= to + 1
  const instants = [
    ...[...message.matchAll(TIME_IN_SECONDS_PATTERN)].map(([, seconds]) => Number(seconds) * 1000),
    ...[...message.matchAll(TIME_IN_MS_PATTERN)].map(([, ms]) => Number(ms)),
  ].filter(isInRun)
  if (instants.length > 0) return { from: Math.min(...instants), to: Math.max(...instants) }
  // The message mentions no time, so use the task's last event or the end of the simulation.
  const last = task === undefined ? undefined : items.findLast(each => each.task === task)
  const at = last?.from ?? to
  return { from: at, to: at }
}

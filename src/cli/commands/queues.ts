/** `carillon queues`: prints the number of tasks of each handler by state. */

import { printable } from '../../lib/text.ts'
import { QUEUE_STATES, type QueueView } from '../../model/task/controls/queues.ts'
import { EXIT } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { tableLines, widthOf } from '../table.ts'
import { formatDuration } from '../texts.ts'
import { pauseText } from './pause-queue.ts'

const COUNT_TITLES = QUEUE_STATES.map(state => state.toUpperCase())
const FLOW_TITLES = ['OLDEST', 'IN/S', 'OUT/S', 'DRAIN', 'LIMIT']

export async function queues(context: CommandContext): Promise<number> {
  const list = await (await findNode(context)).queues()
  if (context.json) for (const row of list) await context.printJson(row)
  else
    for (const line of [...queueLines(context, list), ...list.flatMap(row => notesOf(context, row))])
      await context.print(line)
  if (list.partial) context.warn(`carillon: The counts are partial. ${printable(list.reasons.join(' '))}`)
  return EXIT.done
}

/** A truncated number would mislead, so a narrow terminal gets two tables instead. */
function queueLines(context: CommandContext, list: readonly QueueView[]): string[] {
  if (list.length === 0) return ['No handlers or tasks were found.']
  const table = (titles: readonly string[], cellsOf: (row: QueueView) => string[]): string[] =>
    tableLines(
      [{ title: 'NAME' }, ...titles.map(title => ({ title, right: true }))],
      list.map(row => [row.name, ...cellsOf(row)]),
      undefined,
      (text, _, row) => (row < 0 ? context.paint('bold', text) : text),
    )
  const wide = table([...COUNT_TITLES, ...FLOW_TITLES], row => [...countCells(row), ...flowCells(row)])
  if (widthOf(wide.at(-1) ?? '') <= (context.width ?? Number.POSITIVE_INFINITY)) return wide
  return [...table(COUNT_TITLES, countCells), '', ...table(FLOW_TITLES, flowCells)]
}

function notesOf(context: CommandContext, { name, pauses, blockedReason }: QueueView): string[] {
  const notes = pauses.map(pause => pauseText(context, pause))
  if (blockedReason !== null)
    notes.push(printable(`The queue "${name}" is waiting because ${blockedReason}.`))
  return notes.map(note => context.paint('yellow', note))
}

function countCells(row: QueueView): string[] {
  return QUEUE_STATES.map(state => String(row[state]))
}

function flowCells({ oldestQueuedMs, inPerSecond, outPerSecond, drainMs, concurrency }: QueueView): string[] {
  return [
    oldestQueuedMs === null ? '-' : formatDuration(oldestQueuedMs),
    rateText(inPerSecond),
    rateText(outPerSecond),
    drainMs === null ? 'not shrinking' : drainMs === 0 ? '-' : formatDuration(drainMs),
    String(concurrency ?? '-'),
  ]
}

function rateText(perSecond: number): string {
  return String(perSecond < 10 ? Number(perSecond.toPrecision(2)) : Math.round(perSecond))
}

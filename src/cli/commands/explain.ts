/** `carillon explain TASK[@TIME]`: explains why a task did or did not run. */

import { printable } from '../../lib/text.ts'
import { EXIT } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { parseTimeArg } from '../instants.ts'
import { tableLines } from '../table.ts'
import { formatDuration, instantText, localizeTimestamps, wallClockText } from '../texts.ts'
import { fetchNodeNamer, resolveIdOrKey } from './show.ts'

const VERDICT_TEXT = {
  ran: 'ran',
  'did-not-run': 'did not run',
  running: 'running',
  waiting: 'due and waiting',
  'will-run': 'will run',
  'will-not-run': 'will not run',
  unknown: 'outcome unknown',
} as const

export async function explain(context: CommandContext, [word = '']: readonly string[]): Promise<number> {
  const { now, zone } = context
  const { id, at } = parseTarget(word, context)
  const node = await findNode(context)
  const explanation = await node.explain(await resolveIdOrKey(node, id), at)
  if (context.json) {
    await context.printJson(explanation)
    return EXIT.done
  }
  const nameOf = await fetchNodeNamer(node)
  const waitsForOthers = explanation.reasons[0]?.code === 'when'
  const when = explanation.at === null || waitsForOthers ? '' : `, ${wallClockText(explanation.at, zone)}`
  const verdict = waitsForOthers ? 'waiting for its dependencies' : VERDICT_TEXT[explanation.verdict]
  await context.print(`${context.paint('bold', printable(explanation.task))}${when}: ${verdict}`)
  for (const { text } of explanation.reasons)
    await context.print(`  ${printable(localizeTimestamps(text, zone))}`)
  if (explanation.attempts.length > 0) {
    const columns = [
      { title: 'TRY', right: true, least: 3 },
      { title: 'STARTED', least: 19 },
      { title: 'LATE', right: true, least: 6 },
      { title: 'END', least: 9 },
      { title: 'NODE', least: 8 },
      { title: 'WORKER', yields: 1, least: 8 },
      { title: 'ERROR', yields: 2, least: 10 },
    ]
    const rows = explanation.attempts.map(each => [
      String(each.attempt),
      each.startedAt === null ? '-' : wallClockText(each.startedAt, zone),
      each.latenessMs === null ? '' : formatDuration(each.latenessMs),
      each.end,
      nameOf(each.node, each.worker),
      each.worker,
      each.error ?? '',
    ])
    await context.print('')
    for (const line of tableLines(columns, rows, context.width, text => text)) await context.print(line)
  }
  if (explanation.ownerThen !== null && explanation.ownerThen !== explanation.owner)
    await context.print(
      `\nNode ${nameOf(explanation.ownerThen)} was responsible for the task at that time. Node ${nameOf(explanation.owner)} is responsible now.`,
    )
  if (explanation.nextAt !== null) await context.print(`\nnext ${instantText(explanation.nextAt, now, zone)}`)
  return EXIT.done
}

/**
 * Splits `TASK@TIME` into a task ID and a timestamp. An argument such as `report@1767225600000` is a run ID, so it is
 * not split.
 */
function parseTarget(word: string, { now, zone }: CommandContext): { id: string; at?: number } {
  const split = word.lastIndexOf('@')
  const text = word.slice(split + 1)
  if (split <= 0 || /^\d+$/.test(text)) return { id: word }
  return {
    id: word.slice(0, split),
    at: parseTimeArg(text, 'the time after @', { now, zone, side: 'past' }),
  }
}

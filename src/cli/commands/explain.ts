/** `carillon explain TASK[@TIME]`: explains why a task did or did not run. */

import { printable } from '../../lib/text.ts'
import { EXIT } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { instantOf } from '../instants.ts'
import { tableLines } from '../table.ts'
import { instantText, lengthText, wallText, withWallTimes } from '../texts.ts'
import { idOrKey, namesOf } from './show.ts'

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
  const { id, at } = placeOf(word, context)
  const node = await findNode(context)
  const told = await node.explain(await idOrKey(node, id), at)
  if (context.json) {
    await context.data(told)
    return EXIT.done
  }
  const nameOf = await namesOf(node)
  const waitsForOthers = told.reasons[0]?.code === 'when'
  const when = told.at === null || waitsForOthers ? '' : `, ${wallText(told.at, zone)}`
  const verdict = waitsForOthers ? 'waiting for its dependencies' : VERDICT_TEXT[told.verdict]
  await context.say(`${context.paint('bold', printable(told.task))}${when}: ${verdict}`)
  for (const { text } of told.reasons) await context.say(`  ${printable(withWallTimes(text, zone))}`)
  if (told.attempts.length > 0) {
    const columns = [
      { title: 'TRY', right: true, least: 3 },
      { title: 'STARTED', least: 19 },
      { title: 'LATE', right: true, least: 6 },
      { title: 'END', least: 9 },
      { title: 'NODE', least: 8 },
      { title: 'WORKER', yields: 1, least: 8 },
      { title: 'ERROR', yields: 2, least: 10 },
    ]
    const rows = told.attempts.map(each => [
      String(each.attempt),
      each.startedAt === null ? '-' : wallText(each.startedAt, zone),
      each.latenessMs === null ? '' : lengthText(each.latenessMs),
      each.end,
      nameOf(each.node, each.worker),
      each.worker,
      each.error ?? '',
    ])
    await context.say('')
    for (const line of tableLines(columns, rows, context.width, text => text)) await context.say(line)
  }
  if (told.ownerThen !== null && told.ownerThen !== told.owner)
    await context.say(
      `\nNode ${nameOf(told.ownerThen)} was responsible for the task at that time. Node ${nameOf(told.owner)} is responsible now.`,
    )
  if (told.nextAt !== null) await context.say(`\nnext ${instantText(told.nextAt, now, zone)}`)
  return EXIT.done
}

/** Splits `TASK@TIME`. A numeric time has the form of a run ID, so the argument goes to the node unchanged. */
function placeOf(word: string, { now, zone }: CommandContext): { id: string; at?: number } {
  const split = word.lastIndexOf('@')
  const text = word.slice(split + 1)
  if (split <= 0 || /^\d+$/.test(text)) return { id: word }
  return {
    id: word.slice(0, split),
    at: instantOf(text, 'the time after @', { now, zone, side: 'past' }),
  }
}

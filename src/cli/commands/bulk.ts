/** `carillon bulk`, and the form of retry, cancel, pause and resume that takes a filter. */

import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { pollUntilEnded } from '../../api/contracts/bulk.ts'
import type { BulkOptions } from '../../api/contracts/common-calls.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { printable } from '../../lib/text.ts'
import {
  type BulkAction,
  type BulkFilter,
  type BulkView,
  deletedSchedulesText,
  unconfirmedText,
} from '../../model/task/bulk.ts'
import { EXIT, pluralize } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { RemoteNode } from '../remote.ts'
import { contentFilterOf, queueFilterOf } from '../search.ts'
import { tableLines } from '../table.ts'
import { relativeText } from '../texts.ts'

/** The flags that have no meaning for a list of IDs. */
export const BULK_FLAGS = [
  ...(['--state', '--name', '--tag', '--tenant', '--queue-state', '--failure'] as const),
  ...(['--where', '--text', '--rate', '--detach'] as const),
]

const PAST_TENSE = { retry: 'retried', cancel: 'cancelled', pause: 'paused', resume: 'resumed' } as const
const PROGRESS_INTERVAL_MS = 2000
const COLUMNS = [
  { title: 'ID' },
  { title: 'STARTED' },
  { title: 'STATE' },
  { title: 'PROGRESS', yields: 1, least: 20 },
  { title: 'FILTER', yields: 2, least: 10 },
]

export async function changeMatching(
  context: CommandContext,
  action: BulkAction,
  change: BulkOptions = {},
): Promise<number> {
  const { flags } = context
  const filter = omitUndefined({
    ...flags.texts<BulkFilter>('--state', '--name', '--tag', '--tenant'),
    ...queueFilterOf(flags),
    ...contentFilterOf(flags),
  })
  const node = await findNode(context)
  if (flags.has('--dry-run')) {
    const preview = await node.bulk.preview(action, filter, { ignoreStepChanges: change.ignoreStepChanges })
    const warning = action === 'cancel' ? deletedSchedulesText(preview) : undefined
    const text = `would ${action} ${pluralize(preview.count, 'task')}`
    return print(context, preview, warning === undefined ? text : `${text}\n${warning}`)
  }
  const started = await node.bulk.start(
    action,
    filter,
    omitUndefined({ ...change, rate: flags.text('--rate') }),
  )
  const { id } = started
  if (flags.has('--detach'))
    return print(context, started, `started ${id} (follow it with \`carillon bulk wait ${id}\`)`)
  return printResult(context, await follow(context, node, id))
}

export async function ls(context: CommandContext): Promise<number> {
  const operations = await (await findNode(context)).bulk.list()
  if (context.json || operations.length === 0) return print(context, operations, 'No recent bulk operations.')
  const rows = operations.map(each => [
    each.id,
    relativeText(each.startedAt, context.now),
    each.state,
    progressText(each),
    printable(JSON.stringify(each.filter)),
  ])
  for (const line of tableLines(COLUMNS, rows, context.width)) await context.print(line)
  return EXIT.done
}

export async function wait(context: CommandContext, [id = '']: readonly string[]): Promise<number> {
  return printResult(context, await follow(context, await findNode(context), id))
}

export async function stop(context: CommandContext, [id = '']: readonly string[]): Promise<number> {
  const node = await findNode(context)
  await node.bulk.stop(id)
  const ended = await node.bulk.wait(id)
  return print(context, ended, `${id} has ${ended.state}: ${progressText(ended)}`)
}

async function print(context: CommandContext, json: object, text: string): Promise<number> {
  await (context.json ? context.printJson(json) : context.print(context.withConnectionFlags(text)))
  return EXIT.done
}

/** Waits for the operation. A terminal gets the progress, and a script only the problems that delay the operation. */
async function follow(context: CommandContext, node: RemoteNode, id: string): Promise<BulkView> {
  const isTerminal = context.world.stderr.isTTY === true
  const hint = context.withConnectionFlags(
    `The operation continues if this command exits. To stop it, run \`carillon bulk stop ${id}\`.`,
  )
  if (isTerminal) context.warn(hint)
  let shown = { text: '', at: context.now }
  const read = async (): Promise<BulkView> => {
    const operation = await node.bulk.get(id)
    const text = progressText(operation)
    const isDue = text !== shown.text && context.now - shown.at >= PROGRESS_INTERVAL_MS
    if (isDue && operation.endedAt === null && (isTerminal || operation.error !== undefined)) {
      context.warn(text)
      shown = { text, at: context.now }
    }
    return operation
  }
  return pollUntilEnded(REAL_TIME, read)
}

function progressText(operation: BulkView): string {
  const { action, total, changed, unconfirmed = 0, skipped, rejected, error } = operation
  const parts = [
    total === null ? `counting the tasks to ${action}` : `${PAST_TENSE[action]} ${changed} of ${total}`,
    unconfirmed > 0 && `${unconfirmed} of them unconfirmed`,
    skipped > 0 && `${skipped} skipped`,
    rejected > 0 && `${rejected} rejected`,
  ]
  return parts.filter(Boolean).join(', ') + (error === undefined ? '' : `. ${printable(error)}`)
}

async function printResult(context: CommandContext, operation: BulkView): Promise<number> {
  const { action, state, rejected, rejections } = operation
  for (const { id, message } of rejections) context.warn(rejectionText(action, id, message))
  if (rejected > rejections.length)
    context.warn(`carillon: Only the first ${rejections.length} of ${rejected} rejected tasks are listed.`)
  const warning = unconfirmedText(operation)
  if (warning !== undefined) context.warn(`carillon: ${warning}`)
  if (state !== 'completed')
    context.warn(`carillon: ${operation.id} has ${state}: ${progressText(operation)}`)
  return printCounts(context, operation)
}

function rejectionText(action: BulkAction, id: string, message: string): string {
  return `carillon: Task ${id} was not ${PAST_TENSE[action]}: ${message}`
}

async function printCounts(
  context: CommandContext,
  { action, state, changed, rejected }: Pick<BulkView, 'action' | 'state' | 'changed' | 'rejected'>,
): Promise<number> {
  const did = PAST_TENSE[action]
  if (context.json) await context.printJson({ [did]: changed, refused: rejected })
  else if (changed + rejected === 0 && state === 'completed')
    await context.print(noMatchText(context, action))
  else
    await context.print(
      `${action === 'retry' ? 'retrying' : did} ${pluralize(changed, 'task')}${rejected === 0 ? '' : `, ${rejected} rejected`}`,
    )
  return rejected === 0 && state === 'completed' ? EXIT.done : EXIT.failed
}

function noMatchText({ flags }: CommandContext, action: BulkAction): string {
  if (action !== 'retry') return `No matching tasks, so nothing was ${PAST_TENSE[action]}.`
  return flags.has('--ignore-step-changes')
    ? 'No runs are blocked or have failed because their workflow steps changed.'
    : 'No failed tasks match, so nothing was retried. Check the filter with `carillon failures`. To retry an earlier run of a recurring task, use `carillon retry RUN`.'
}

/** `carillon backfill`: runs a task's occurrences in a past period and reports the state of each. */

import { omitUndefined } from '../../lib/omit-undefined.ts'
import { printable } from '../../lib/text.ts'
import { MERGED_SKIP_TEXT, SKIPPED_TEXT } from '../../model/task/schedule/calendars/exceptions.ts'
import { type BackfillView, backfillTagOf } from '../../model/task/views.ts'
import { EXIT, pluralize, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { parseEndTimeArg, parseTimeArg } from '../instants.ts'
import { outcomeText, paintState, pollForEnd, waitTimeoutOf } from '../progress.ts'
import type { RemoteNode } from '../remote.ts'
import { formatDuration, wallClockText } from '../texts.ts'
import { warnIfFrozen } from './freeze.ts'

type Occurrences = BackfillView['instants']

/** The maximum number of lines to print. A longer list is shortened in the middle. */
const PRINTED_LINES_MAX = 40

export async function backfill(context: CommandContext, [id = '']: readonly string[]): Promise<number> {
  const { flags, now } = context
  if (!flags.has('--since'))
    throw usageError(`--since is required. Example: carillon backfill ${id} --since 7d --dry-run`)
  const dryRun = flags.has('--dry-run')
  if (dryRun && flags.has('--wait')) throw usageError('--wait cannot be combined with --dry-run.')
  const concurrency = flags.number('--concurrency', 1, 1000)
  const node = await findNode(context)
  const schedule = (await node.task(id))?.schedule
  const zone = (schedule !== undefined && 'tz' in schedule ? schedule.tz : undefined) ?? context.zone
  const past = { now, zone, side: 'past' } as const
  const since = flags.read('--since', (text, flag) => parseTimeArg(text, flag, past)) ?? now
  const until = flags.read('--until', (text, flag) => parseEndTimeArg(text, flag, { ...past, since }))
  if (since > now) throw usageError('--since is in the future. A backfill can only run past occurrences.')
  if (until !== undefined && until < since) throw usageError('--until must not be earlier than --since.')
  const key = flags.text('--key')
  const view = await node.backfill(id, { since, ...omitUndefined({ until, concurrency, key }), dryRun })
  if (context.json) await context.printJson(view)
  else await printBackfill(context, view, zone)
  if (!dryRun) warnIfFrozen(context, await node.status())
  return flags.has('--wait') ? waitForAll(context, node, view.instants, zone) : EXIT.done
}

async function printBackfill(context: CommandContext, view: BackfillView, zone: string): Promise<void> {
  const { flags } = context
  const { task, instants, concurrency, leftOut = [] } = view
  const word = flags.has('--dry-run') ? 'would run' : 'will run'
  const lines = [
    ...leftOut.map(({ at, why }) => ({
      at,
      text: context.paint('yellow', `no run: ${printable(why)}`),
    })),
    ...(flags.has('--wait') ? [] : instants).map(({ at, state }) => ({
      at,
      text: state === 'new' ? word : paintState(context, state),
    })),
  ]
    .sort((a, b) => a.at - b.at)
    .map(({ at, text }) => `${wallClockText(at, zone)}  ${text}`)
  if (lines.length > PRINTED_LINES_MAX)
    lines.splice(
      PRINTED_LINES_MAX / 2,
      lines.length - PRINTED_LINES_MAX,
      `... ${lines.length - PRINTED_LINES_MAX} more`,
    )
  for (const line of lines) await context.print(line)
  if (leftOut.some(({ why }) => why === SKIPPED_TEXT || why === MERGED_SKIP_TEXT))
    await context.printUnlessJson(
      context.paint(
        'dim',
        context.withConnectionFlags(
          `To backfill a skipped day, first run \`carillon skip ${task} DAY --undo\`.`,
        ),
      ),
    )
  if (instants.length === 0) return context.print(`Task ${task} has no occurrences in that period.`)
  const count = instants.filter(({ state }) => state === 'new').length
  const before = instants.length - count
  const pace = concurrency === 1 ? 'one at a time' : `${concurrency} at a time`
  const others =
    before === 0 ? '' : ` (${before} from an earlier backfill ${before === 1 ? 'is' : 'are'} not repeated)`
  const done = instants.filter(({ state }) => state === 'completed').length
  const again = done === before ? ' Pass a new --key to run them again.' : ''
  await context.print(
    count === 0
      ? `Already backfilled: ${done} of ${before} completed.${again}`
      : `${pluralize(count, 'occurrence')} of ${task} (${zone}) ${word}, ${pace}${others}`,
  )
  const tag = backfillTagOf(task)
  const hints = [
    ...(instants.some(({ state }) => state === 'dead')
      ? [`To retry the failed runs: \`carillon retry --all --tag ${tag}\``]
      : []),
    ...(count === 0 || flags.has('--dry-run') || flags.has('--wait')
      ? []
      : [
          `Repeat this command to see progress. To stop the backfill: \`carillon cancel --all --tag ${tag}\``,
        ]),
    ...(flags.has('--dry-run') ? [] : [`To list the runs: \`carillon runs --tag ${tag}\``]),
  ]
  for (const hint of hints)
    await context.printUnlessJson(context.paint('dim', context.withConnectionFlags(hint)))
}

/** Waits for the runs, oldest first, and prints the outcome of each. */
async function waitForAll(
  context: CommandContext,
  node: RemoteNode,
  instants: Occurrences,
  zone: string,
): Promise<number> {
  const maxMs = waitTimeoutOf(context.flags)
  const until = context.now + maxMs
  let exit: number = EXIT.done
  for (const { at, id, state } of instants) {
    if (state === 'completed') continue
    const run = await pollForEnd(context, node, id, until)
    if (run === null) {
      context.warn(
        `carillon: The backfill did not finish within ${formatDuration(maxMs)}. It continues in the background.`,
      )
      return EXIT.failed
    }
    if (run.state !== 'completed') exit = EXIT.failed
    const line = `${wallClockText(at, zone)}  ${paintState(context, run.state)}  ${outcomeText(run, 100)}`
    await (context.json ? context.printJson(run) : context.print(line.trimEnd()))
  }
  return exit
}

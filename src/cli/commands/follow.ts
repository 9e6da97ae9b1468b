/** `carillon show --follow`: shows the progress of a run until the run finishes. */

import { printable } from '../../lib/text.ts'
import { hasPendingRuns, type RunView, type TaskView } from '../../model/task/views.ts'
import type { CommandContext } from '../context.ts'
import { barText } from '../progress.ts'
import { progressSummary } from '../progress-summary.ts'
import type { RemoteNode } from '../remote.ts'
import { truncate } from '../table.ts'
import { wallClockText } from '../texts.ts'
import { runText } from './steps.ts'

const POLL_MS = 500
const CLEAR_LINE = '\r\x1b[K'

/** Returns '' if the run has no progress to show. */
export function progressLine(run: RunView, now: number): string {
  const { fraction, text = '' } = progressSummary(run, now) ?? {}
  return printable(fraction === undefined ? text : `${barText(fraction)} ${text}`)
}

/** Follows the run `id`. If `id` is the task's ID, follows the task's current or next run. */
export async function follow(
  context: CommandContext,
  node: RemoteNode,
  taskId: string,
  id: string,
): Promise<void> {
  const { stdout, sleep } = context.world
  const width = context.json ? undefined : context.width
  let runId = id === taskId ? undefined : id
  let first: TaskView | undefined
  let printed = ''
  try {
    for (; ; await sleep(POLL_MS)) {
      const task = await node.task(taskId)
      if (task === null) return
      first ??= task
      runId ??= task.open[0]?.id
      const run = task.open.find(open => open.id === runId)
      // A short run can start and finish between two polls.
      const hasRun = runId !== undefined || task.occurrences !== first.occurrences
      if (run === undefined && (hasRun || !hasPendingRuns(task))) return
      const line = statusLine(context, task, run)
      // Outside a terminal, a line is printed only for new progress, and not for each tick of the countdown.
      const status = JSON.stringify([task.state, run?.state, run && progressSummary(run, 0)])
      if (width !== undefined) stdout.write(CLEAR_LINE + truncate(line, width - 1))
      else if (status !== printed)
        await (context.json ? context.printJson({ task, runs: task.open }) : context.print(line))
      printed = status
    }
  } finally {
    if (width !== undefined) stdout.write(CLEAR_LINE)
  }
}

function statusLine(context: CommandContext, { state, nextAt }: TaskView, run: RunView | undefined): string {
  if (run !== undefined)
    return (
      progressLine(run, context.now) ||
      printable([run.state, runText(context, run)].filter(Boolean).join(': '))
    )
  return nextAt === null || state === 'paused'
    ? state
    : `scheduled for ${wallClockText(nextAt, context.zone)}`
}

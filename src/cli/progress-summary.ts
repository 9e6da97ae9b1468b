/** Describes a run's progress for `carillon show` and the dashboard. */

import { fractionOf } from '../model/task/monitoring/progress.ts'
import { isRunEnd } from '../model/task/states.ts'
import type { RunView } from '../model/task/views.ts'
import { formatDuration } from './texts.ts'

const DETAIL_LENGTH_MAX = 200

export interface ProgressSummary {
  /** From 0 to 1. Undefined if the total amount of work is unknown. */
  readonly fraction: number | undefined
  /** For example '40%, about 3m left, 400 of 1000'. It contains unescaped text from the handler. */
  readonly text: string
}

/** Returns undefined if the run has finished or has no progress to show. */
export function progressSummary(run: RunView, now: number): ProgressSummary | undefined {
  const progress = run.progress ?? childProgress(run)
  if (progress === undefined || isRunEnd(run.state)) return undefined
  const fraction = fractionOf(progress)
  const parts = [
    fraction === undefined ? '' : `${Math.min(Math.round(fraction * 100), fraction < 1 ? 99 : 100)}%`,
    fraction === 1 ? '' : remainingText(run, now),
    detailText(progress, fraction !== undefined).slice(0, DETAIL_LENGTH_MAX),
  ]
  return { fraction, text: parts.filter(Boolean).join(', ') }
}

function childProgress({ steps }: RunView): object | undefined {
  const tasks = steps?.find(step => step.state === 'waiting' && step.tasks !== undefined)?.tasks
  return tasks && { done: tasks.ended, total: tasks.count, message: 'waiting for child tasks' }
}

function remainingText({ estimatedEndAt, state }: RunView, now: number): string {
  if (estimatedEndAt === undefined) return state === 'retrying' || state === 'queued' ? state : ''
  const seconds = Math.ceil((estimatedEndAt - now) / 1000)
  return seconds < 0
    ? 'taking longer than estimated'
    : `about ${formatDuration(Math.max(1, seconds) * 1000)} left`
}

function detailText(progress: unknown, hasFraction: boolean): string {
  if (typeof progress !== 'object') return hasFraction ? '' : String(progress)
  const { done, total, loop, message = loop } = progress as Record<string, unknown>
  const count =
    typeof done !== 'number' ? '' : typeof total === 'number' ? `${done} of ${total}` : `${done} done`
  const text = [count, typeof message === 'string' ? message : ''].filter(Boolean).join(', ')
  return text !== '' || hasFraction ? text : JSON.stringify(progress)
}

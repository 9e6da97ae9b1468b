/** The view of a single task: its recent runs, upcoming occurrences, settings and actions. */

import type { JSX } from 'preact'
import { useEffect, useMemo, useState } from 'preact/hooks'
import { pacingText } from '../../src/cli/pacing-text.ts'
import { placementText } from '../../src/model/task/hosts/fan-out.ts'
import { isCleanUpId } from '../../src/model/task/ids/ids.ts'
import { doneByText } from '../../src/model/task/policy/done-by.ts'
import { awaitedIds, isDependencySchedule } from '../../src/model/task/schedule/when.ts'
import type { FoundRun } from '../../src/model/task/search.ts'
import { FINAL_TASK_STATES } from '../../src/model/task/states.ts'
import type { RunView, TaskView } from '../../src/model/task/views.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'
import { refreshCalendars } from '../data/calendars.ts'
import { type LoadState, useLoaded, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { failureCountText, isFailing } from '../overview/issues.ts'
import { nextOccurrences } from '../overview/timeline-rows.ts'
import { ConfirmDialog, FormDialog, type FormFields } from '../parts/dialog.tsx'
import {
  dateText,
  formatDuration,
  MISFIRE_LABELS,
  OVERLAP_LABELS,
  relativeTimeText,
  scheduleInWords,
  scheduleText,
  toSentence,
} from '../parts/format.ts'
import { titleOf } from '../parts/labels.ts'
import { CallButton, ErrorBanner, Loading, useNow } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { awaitedMessage } from '../runs/run-descriptions.ts'
import { OccurrenceDetails, RunDetails } from '../runs/run-details.tsx'
import { BackfillDialog, mayBackfill } from './backfill.tsx'
import { parsePayload } from './draft.ts'
import { isDefinedInCode } from './origin.tsx'
import { RunForecastCard } from './run-forecast.tsx'
import { RunProgress } from './run-progress.tsx'
import { TaskAudit } from './task-audit.tsx'
import { TaskOccurrences } from './task-occurrences.tsx'
import { UpcomingOccurrences } from './upcoming.tsx'

const RUNS_LOADED_MAX = 100
const UPCOMING_SHOWN = 6
const PROGRESS_REFRESH_MS = 2000

/** `chosen` is the ID of the selected run, or `ended` is its end time. `at` selects a time instead, which need not have a run. */
export function Task({
  id,
  chosen,
  at,
  ended,
}: {
  id: string
  chosen: string | undefined
  at: string | undefined
  ended: string | undefined
}): JSX.Element {
  const now = useNow()
  const { value, at: knownAt, error, again, hasHistory } = useTaskWithRuns(id)
  const title = titleOf(value?.task ?? { id, name: value?.runs[0]?.name ?? id, payload: undefined })
  useEffect(() => {
    document.title = `${title}, Carillon`
  }, [title])
  // Progress reports emit no events, so a running task is polled more often.
  useEffect(() => {
    if (!value?.task?.open.some(run => run.state === 'running') || document.visibilityState !== 'visible')
      return undefined
    const timer = setTimeout(again, PROGRESS_REFRESH_MS)
    return () => clearTimeout(timer)
  }, [value])
  // The history keeps each outcome of a run that was retried manually, and the payload of a finished task.
  const listed =
    value?.runs.find(each => each.id === chosen || each.endedAt === Number(ended)) ?? value?.runs[0]
  const past = usePastRun(
    id,
    ended === undefined ? (value?.task === null ? listed?.endedAt : undefined) : Number(ended),
  )
  const audit = useHasRole('operator') && <TaskAudit id={id} loadedAt={knownAt} now={now} />
  if (value === undefined) {
    return (
      <main>
        <h1>{id}</h1>
        {error?.code === 'NOT_FOUND' ? <TaskNotFound id={id} /> : <ErrorBanner error={error} again={again} />}
        <Loading error={error} />
        {error?.code === 'NOT_FOUND' && audit}
      </main>
    )
  }
  const { task, runs } = value
  const chosenAt = at === undefined || !Number.isFinite(Number(at)) ? undefined : Number(at)
  const earlier =
    past !== undefined && hasHistory && runs.every(each => each.endedAt !== past.endedAt) ? past : undefined
  const run =
    chosenAt === undefined ? (earlier ?? listed) : runs.find(({ scheduledAt }) => scheduledAt === chosenAt)
  const isOutdated = run !== undefined && run === earlier && (task?.schedule.kind ?? 'at') === 'at'
  const activeRun = task?.open.find(open => open.id === run?.id) ?? task?.open[0]
  const next = task === null ? [] : nextOccurrences(task, Number.POSITIVE_INFINITY, UPCOMING_SHOWN)
  return (
    <main class="task">
      <header class="top">
        <div>
          <p class="soft">
            <a href={hrefOf('tasks')}>Tasks</a>
          </p>
          <h1>{title}</h1>
          <p class="soft">{task === null ? missingTaskText(runs) : taskSummaryText(task, now)}</p>
        </div>
        {task !== null && <Actions task={task} again={again} />}
      </header>
      <ErrorBanner error={error} at={knownAt} again={again} />
      {activeRun !== undefined && <RunProgress run={activeRun} now={now} />}
      <div class="wide">
        {task !== null && (
          <RunForecastCard key={id} task={id} run={run?.state === 'queued' ? run.id : undefined} now={now} />
        )}
        {!hasHistory && <Loading error={error} />}
        {hasHistory && runs.length === 0 && (
          <section class="card">
            <p class="soft">
              {task === null ? (
                'No runs of this task are retained.'
              ) : mayBackfill(task) ? (
                <>
                  This task has had no scheduled or manual run yet. Its backfills are listed under{' '}
                  <a href={hrefOf('runs', undefined, { task: id, when: 'week' })}>Runs</a>.
                </>
              ) : (
                'This task has not run yet.'
              )}
            </p>
          </section>
        )}
        {(runs.length > 1 || (runs.length === 1 && next.length > 0)) && (
          <TaskOccurrences
            {...{ id, runs, next, chosenAt, now }}
            chosen={run}
            precision={task?.policy.precision}
          />
        )}
        {run === undefined && chosenAt !== undefined && (
          <OccurrenceDetails key={chosenAt} id={id} at={chosenAt} task={task} now={now} />
        )}
        {isOutdated && (
          <p class="note">
            This is an earlier outcome. <a href={hrefOf('tasks', id)}>Show the latest run</a>
          </p>
        )}
        {run !== undefined && <RunDetails key={run.id} {...{ run, task, isOutdated, now, again }} />}
        {task === null && past?.payload !== undefined && (
          <details>
            <summary>Payload</summary>
            <pre>{JSON.stringify(past.payload, null, 2)}</pre>
          </details>
        )}
        {audit}
      </div>
      {task !== null && (
        <aside>
          <UpcomingSection task={task} now={now} again={again} />
          <Settings task={task} now={now} />
        </aside>
      )}
    </main>
  )
}

interface TaskWithRuns {
  readonly task: TaskView | null
  /** Newest first. Until the history has loaded, these are only the unfinished runs. */
  readonly runs: readonly RunView[]
}

/** Loads a task and its run history separately, so that a slow history does not hide the task and its actions. */
function useTaskWithRuns(id: string): LoadState<TaskWithRuns> & { readonly hasHistory: boolean } {
  const { calls } = useMesh()
  const isRelevant = (event: MeshEvent): boolean =>
    event.type === 'gap' || ('task' in event && event.task === id)
  const task = useLoaded(
    `task ${id}`,
    async signal => {
      const found = await calls.task(id, { signal })
      await refreshCalendars(calls, [found])
      return found
    },
    10_000,
    isRelevant,
  )
  const history = useLoaded(
    `runs of ${id}`,
    signal => calls.runs(id, { limit: RUNS_LOADED_MAX, signal }),
    10_000,
    isRelevant,
  )
  const value = useMemo(() => {
    // The API lists unfinished runs first, even if they are older than finished ones.
    const runs = (history.value ?? task.value?.open)?.toSorted((a, b) => b.scheduledAt - a.scheduledAt)
    return task.value === undefined || runs === undefined ? undefined : { task: task.value, runs }
  }, [task.value, history.value])
  const again = (): void => {
    task.again()
    history.again()
  }
  return {
    value,
    at: task.at,
    error: task.error ?? history.error,
    again,
    hasHistory: history.value !== undefined,
  }
}

/** Loads the history entry of the task's run that ended at this time. */
function usePastRun(task: string, endedAt: number | null | undefined): FoundRun | undefined {
  const { calls } = useMesh()
  const load = async (signal: AbortSignal): Promise<FoundRun | undefined> => {
    if (endedAt == null || !Number.isFinite(endedAt)) return undefined
    const period = { since: new Date(endedAt - 1), until: new Date(endedAt + 2) }
    const { runs } = await calls.searchRuns({ task, ...period, signal })
    return runs.find(run => run.task === task && run.endedAt === endedAt)
  }
  return useLoaded(`past run ${task} ${endedAt}`, load, 60_000).value
}

function TaskNotFound({ id }: { id: string }): JSX.Element {
  return (
    <>
      <p class="nothing soft">
        Task not found. The task never existed, or it finished and is no longer retained.
      </p>
      <a class="button" href={hrefOf('tasks', undefined, { q: id })}>
        Search tasks
      </a>
    </>
  )
}

function taskSummaryText(task: TaskView, now: number): string {
  const { schedule, name, state, nextAt, lastRun, open } = task
  const words = scheduleInWords(schedule, now)
  const continues = open.some(run => run.attempt > 0)
    ? ' A run that has already started can continue, including its retries.'
    : ''
  const texts: Partial<Record<TaskView['state'], string>> = {
    paused: `The task is paused, so no new run starts until you resume it.${continues}`,
    dead: 'The last run failed permanently and will not be retried automatically.',
    cancelled: 'The task was cancelled.',
  }
  const next = texts[state] ?? (nextAt === null ? '' : `Next run ${relativeTimeText(nextAt, now)}.`)
  const failures = isFailing(lastRun) ? (lastRun?.failures ?? 0) : 0
  const failed = failures > 1 ? ` Failed ${failureCountText(failures)} in a row.` : ''
  return `${toSentence(words)} Handler: ${name}. ${next}${failed}`
}

function missingTaskText([latest]: readonly RunView[]): string {
  if (latest === undefined)
    return 'Task not found. The task never existed, or it finished and is no longer retained.'
  if (isCleanUpId(latest.task)) return 'This task rolled back a cancelled or failed workflow.'
  return latest.state === 'cancelled'
    ? 'This task was cancelled. Its run history is shown below.'
    : 'This task has finished or was cancelled. Its run history is shown below.'
}

function Actions({ task, again }: { task: TaskView; again: () => void }): JSX.Element {
  const { calls } = useMesh()
  const { id, state, open } = task
  const mayWork = useHasRole('worker')
  const [openDialog, setOpenDialog] = useState<'cancel' | 'message' | 'backfill' | undefined>()
  const mayOperate = useHasRole('operator')
  const message = open.map(awaitedMessage).find(name => name !== undefined)
  const hasSteps = open.some(({ state }) => state === 'waiting')
  const close = (): void => setOpenDialog(undefined)
  return (
    <div class="acts">
      {state === 'dead' ? (
        <CallButton
          needs="operator"
          class="main"
          call={() => calls.retry(id)}
          done="Run retried"
          then={again}
        >
          Retry
        </CallButton>
      ) : (
        <CallButton
          needs="worker"
          class="main"
          call={() => calls.trigger(id)}
          done="Run triggered"
          then={again}
        >
          Run now
        </CallButton>
      )}
      {state === 'paused' ? (
        <CallButton needs="operator" call={() => calls.resume(id)} done="Task resumed" then={again}>
          Resume
        </CallButton>
      ) : (
        state !== 'dead' && (
          <CallButton needs="operator" call={() => calls.pause(id)} done="Task paused" then={again}>
            Pause
          </CallButton>
        )
      )}
      {hasSteps && mayWork && (
        <button type="button" onClick={() => setOpenDialog('message')}>
          Send a message
        </button>
      )}
      {mayOperate && mayBackfill(task) && (
        <button type="button" onClick={() => setOpenDialog('backfill')}>
          Backfill
        </button>
      )}
      {mayWork && state !== 'dead' && !FINAL_TASK_STATES.includes(state) && (
        <a class="button" href={hrefOf('schedule', id)}>
          Edit
        </a>
      )}
      {mayWork && (
        <button type="button" onClick={() => setOpenDialog('cancel')}>
          Cancel
        </button>
      )}
      {openDialog === 'cancel' && (
        <ConfirmDialog
          title={`Cancel ${id}?`}
          action="Cancel the task"
          needs="worker"
          call={() => calls.cancel(id)}
          done="Task cancelled"
          then={again}
          closed={close}
        >
          The task will not run again{open.length === 0 ? '' : ', and its runs in flight will be aborted'}.
          You cannot undo this.
        </ConfirmDialog>
      )}
      {openDialog === 'backfill' && <BackfillDialog task={task} close={close} />}
      {openDialog === 'message' && <MessageDialog id={id} name={message ?? ''} close={close} again={again} />}
    </div>
  )
}

function MessageDialog({
  id,
  name,
  close,
  again,
}: {
  id: string
  name: string
  close: () => void
  again: () => void
}): JSX.Element {
  const { calls } = useMesh()
  const send = async (fields: FormFields): Promise<string> => {
    await calls.send(id, fields.name ?? '', parsePayload(fields.value ?? '', 'The value'))
    return 'Message sent'
  }
  return (
    <FormDialog title={`Send a message to ${id}`} action="Send" submit={send} then={again} closed={close}>
      <label>
        Name
        <input name="name" defaultValue={name} required maxLength={200} />
      </label>
      <label>
        Value (JSON)
        <textarea name="value" rows={3} placeholder="true" />
      </label>
    </FormDialog>
  )
}

function UpcomingSection({
  task,
  now,
  again,
}: {
  task: TaskView
  now: number
  again: () => void
}): JSX.Element | null {
  const { calls } = useMesh()
  const { id, schedule, state } = task
  if (isDependencySchedule(schedule)) return <Dependencies task={task} all={awaitedIds(schedule.when)} />
  const hasSkips = 'skips' in schedule
  const instants = nextOccurrences(task, Number.POSITIVE_INFINITY, UPCOMING_SHOWN)
  if (instants.length === 0 && !hasSkips) {
    return state !== 'paused' ? null : (
      <section aria-labelledby="next">
        <h2 id="next">Upcoming</h2>
        <p class="card soft">No upcoming runs, because the task is paused.</p>
      </section>
    )
  }
  return (
    <section aria-labelledby="next">
      <h2 id="next">Upcoming</h2>
      <UpcomingOccurrences schedule={schedule} instants={instants} now={now} />
      {schedule.kind !== 'at' && (
        <div class="acts">
          {instants.length > 0 && (
            <CallButton needs="operator" call={() => calls.skip(id)} done="Next run skipped" then={again}>
              Skip next run
            </CallButton>
          )}
          {hasSkips && (
            <CallButton
              needs="operator"
              call={() => calls.skip(id, undefined, { undo: true })}
              done="Skips cleared"
              then={again}
            >
              Clear skips
            </CallButton>
          )}
        </div>
      )}
    </section>
  )
}

/** Lists a task's `when` dependencies and any problems that block them. */
function Dependencies({ task, all }: { task: TaskView; all: readonly string[] }): JSX.Element {
  const { calls } = useMesh()
  const { id, waitsFor = [] } = task
  const { value } = useLoaded(
    `awaited ${id} ${waitsFor}`,
    signal => calls.explain(id, undefined, { forecast: false, signal }),
    10_000,
  )
  const problems = value?.reasons.filter(({ code }) => code === 'circle' || code.startsWith('awaited-')) ?? []
  return (
    <section aria-labelledby="next">
      <h2 id="next">Dependencies</h2>
      <ul class="card list">
        {all.map(each => (
          <li key={each}>
            <a href={hrefOf('tasks', each)}>{each}</a>
            <span class="soft">{waitsFor.includes(each) ? 'pending' : 'completed'}</span>
          </li>
        ))}
      </ul>
      {problems.map(({ text }) => (
        <p key={text} class="bad">
          {text}
        </p>
      ))}
    </section>
  )
}

function Settings({ task, now }: { task: TaskView; now: number }): JSX.Element {
  const { policy, schedule, name, payload, createdAt, key, tenant } = task
  const { retry, timeoutMs, onFailure, guarantee, misfire, overlap, tags, precision, priority } = {
    ...policy,
    ...task.handlerDefaults,
  }
  const retries = retry.max <= 1 ? 'none' : `${retry.max - 1}, initial delay ${formatDuration(retry.baseMs)}`
  return (
    <section aria-labelledby="settings">
      <h2 id="settings">Settings</h2>
      <dl class="card facts">
        {titleOf(task) !== task.id && (
          <>
            <dt>id</dt>
            <dd>{task.id}</dd>
          </>
        )}
        <dt>handler</dt>
        <dd>
          <a href={hrefOf('tasks', undefined, { name })}>{name}</a>
        </dd>
        {key !== undefined && (
          <>
            <dt>key</dt>
            <dd>{key}</dd>
          </>
        )}
        {tenant !== undefined && (
          <>
            <dt>tenant</dt>
            <dd>
              <a href={hrefOf('tasks', undefined, { tenant })}>{tenant}</a>
            </dd>
          </>
        )}
        <dt>schedule</dt>
        <dd>{scheduleText(schedule, now)}</dd>
        {placementText(policy) !== '' && (
          <>
            <dt>runs on</dt>
            <dd>{placementText(policy)}</dd>
          </>
        )}
        {pacingText(policy) !== '' && (
          <>
            <dt>pacing</dt>
            <dd>{pacingText(policy)}</dd>
          </>
        )}
        <dt>retries</dt>
        <dd>{retries}</dd>
        <dt>timeout</dt>
        <dd>{timeoutMs === 0 ? 'none' : formatDuration(timeoutMs)}</dd>
        {onFailure && (
          <>
            <dt>on failure</dt>
            <dd>
              <a href={hrefOf('tasks', undefined, { name: onFailure })}>{onFailure}</a>
            </dd>
          </>
        )}
        {policy.doneBy !== undefined && (
          <>
            <dt>done by</dt>
            <dd>{doneByText(task)}</dd>
          </>
        )}
        <dt>priority</dt>
        <dd>{priority}</dd>
        <dt>guarantee</dt>
        <dd>{guarantee.replaceAll('-', ' ')}</dd>
        <dt>precision</dt>
        <dd>{precision}</dd>
        <dt>missed runs</dt>
        <dd>{MISFIRE_LABELS[misfire.kind]}</dd>
        {schedule.kind !== 'at' && (
          <>
            <dt>overlap</dt>
            <dd>{OVERLAP_LABELS[overlap]}</dd>
          </>
        )}
        {tags.length > 0 && (
          <>
            <dt>tags</dt>
            <dd>
              {tags.map(tag => (
                <a key={tag} class="tag" href={hrefOf('tasks', undefined, { tag })}>
                  {tag}
                </a>
              ))}
            </dd>
          </>
        )}
        {task.lastSuccess !== undefined && (
          <>
            <dt>last success</dt>
            <dd>{dateText(task.lastSuccess.endedAt, now)}</dd>
          </>
        )}
        <dt>created</dt>
        <dd>
          {isDefinedInCode(task) && 'in code, '}
          {dateText(createdAt, now)}
        </dd>
      </dl>
      {task.meta !== undefined && (
        <details>
          <summary>Meta</summary>
          <pre>{JSON.stringify(task.meta, null, 2)}</pre>
        </details>
      )}
      {payload !== undefined && (
        <details>
          <summary>Payload</summary>
          <pre>{JSON.stringify(payload, null, 2)}</pre>
        </details>
      )}
    </section>
  )
}

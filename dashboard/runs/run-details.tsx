/**
 * The details of one occurrence: an explanation of its outcome, the attempts, the steps, the log, and the result or
 * error.
 */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { hostReportOf } from '../../src/model/task/hosts/host-report.ts'
import { isCleanUpId } from '../../src/model/task/ids/ids.ts'
import { isRunEnd } from '../../src/model/task/states.ts'
import type { RunView, TaskView } from '../../src/model/task/views.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'
import { useLoaded, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { dateText, timeWithSecondsText } from '../parts/format.ts'
import { OutcomeIcon } from '../parts/marks.tsx'
import { outcomeOf } from '../parts/outcomes.ts'
import { CallButton, ErrorBanner } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { Steps } from '../workflows/steps.tsx'
import { AttemptsTimeline } from './attempts.tsx'
import { EditPayloadDialog } from './edit-payload-dialog.tsx'
import { HostResults } from './host-results.tsx'
import { describeExplanation, describeRun } from './run-descriptions.ts'

export function RunDetails({
  run,
  task,
  isOutdated,
  now,
  again,
}: {
  run: RunView
  task: TaskView | null
  /** True if the task has run again since this outcome. */
  isOutdated: boolean
  now: number
  again: () => void
}): JSX.Element {
  const { calls } = useMesh()
  const { id, scheduledAt, state, error, result, steps = [] } = run
  const isOpen = !isRunEnd(state)
  const concernsRun = (event: MeshEvent): boolean => 'run' in event && event.run === id
  const { value: logs = [] } = useLoaded(
    `logs ${id}`,
    signal => calls.logs(id, { signal }),
    isOpen ? 3000 : 60_000,
    concernsRun,
  )
  const { value: explanation } = useLoaded(
    `why ${id}`,
    // The page's forecast card shows the position and the estimated start.
    signal => calls.explain(id, undefined, { forecast: false, signal }),
    isOpen ? 5000 : 60_000,
    // A clean-up task reports under its own ID.
    event => concernsRun(event) || ('task' in event && isCleanUpId(event.task)),
  )
  // The explanation is stale if the run's state has changed since it was fetched.
  const isCurrent = explanation?.run?.state === state
  const isTwice = explanation?.reasons.some(({ code }) => code === 'ran-twice') === true
  const outcome = isTwice && state === 'completed' ? 'twice' : outcomeOf(run, task?.policy.precision)
  const report = hostReportOf(run)
  const cleanUp = isCurrent && explanation.cleanUp?.task !== run.task ? explanation.cleanUp : undefined
  const hasFailed = state === 'failed' || state === 'unknown'
  return (
    <section aria-labelledby="run">
      <h2 id="run">
        {dateText(scheduledAt, now)} <span class="run-id">{id}</span>
      </h2>
      <div class="card">
        <p class="why">
          <OutcomeIcon outcome={outcome} {...(isCleanUpId(run.task) && { word: '' })} />{' '}
          {explanation !== undefined && isCurrent
            ? describeExplanation({ ...explanation, run }, task, now)
            : describeRun(run, task, now)}
        </p>
        {explanation !== undefined && explanation.attempts.length > 1 && (
          <AttemptsTimeline at={scheduledAt} attempts={explanation.attempts} now={now} />
        )}
        {hasFailed && !isOutdated && report === undefined && (
          <RetryButtons run={run} task={task} again={again} />
        )}
        {isOpen && (
          <p class="acts">
            {run.held !== undefined && (
              <CallButton
                needs="operator"
                call={() => calls.retry(id, { ignoreStepChanges: true })}
                done="Run resumed"
                then={again}
              >
                Ignore step changes
              </CallButton>
            )}
            <CallButton needs="worker" call={() => calls.cancel(id)} done="Run cancelled" then={again}>
              Cancel run
            </CallButton>
          </p>
        )}
        {report !== undefined && <HostResults report={report} now={now} />}
        {report === undefined && (steps.length > 0 || run.children !== undefined) && (
          <>
            <h3>Steps</h3>
            <Steps run={run} now={now} />
          </>
        )}
        {cleanUp !== undefined && (
          <>
            <h3>
              Rollback by the <a href={hrefOf('tasks', cleanUp.task)}>clean-up task</a>
            </h3>
            <Steps
              run={{
                ...cleanUp,
                steps: cleanUp.steps?.filter(({ kind }) => kind === 'undo') ?? [],
                children: [],
              }}
              now={now}
            />
          </>
        )}
        {logs.length > 0 && (
          <>
            <h3>Log</h3>
            <pre>
              {logs.map(({ at, line }, i) => (
                <span key={`${at} ${i}`}>
                  <i>{timeWithSecondsText(at)}</i> {line}
                  {'\n'}
                </span>
              ))}
            </pre>
          </>
        )}
        {report === undefined && result !== undefined && result !== null && (
          <TitledJson title="Result" value={result} />
        )}
        {run.resultError !== undefined && (
          <>
            <h3>Result</h3>
            <p>{run.resultError}</p>
          </>
        )}
        {report === undefined && error !== undefined && state !== 'skipped' && state !== 'missed' && (
          <>
            <h3>Error</h3>
            <pre>
              {[error.stack ?? `${error.name}: ${error.message}`, error.stdout, error.stderr]
                .filter(Boolean)
                .join('\n\n')}
            </pre>
          </>
        )}
      </div>
    </section>
  )
}

function RetryButtons({
  run,
  task,
  again,
}: {
  run: RunView
  task: TaskView | null
  again: () => void
}): JSX.Element | null {
  const { calls } = useMesh()
  const isOperator = useHasRole('operator')
  const [isEditing, setEditing] = useState(false)
  if (!isOperator) return null
  return (
    <p class="acts">
      <CallButton needs="operator" call={() => calls.retry(run.id)} done="Run retried" then={again}>
        Retry run
      </CallButton>
      {task?.schedule.kind === 'at' && (
        <button type="button" onClick={() => setEditing(true)}>
          Edit and retry
        </button>
      )}
      {isEditing && <EditPayloadDialog runs={[run]} closed={() => setEditing(false)} driven={again} />}
    </p>
  )
}

/** Explains a time that has no run: a future occurrence, a skipped one, or a time outside the schedule. */
export function OccurrenceDetails({
  id,
  at,
  task,
  now,
}: {
  id: string
  at: number
  task: TaskView | null
  now: number
}): JSX.Element {
  const { calls } = useMesh()
  const { value, error, again } = useLoaded(
    `why ${id} ${at}`,
    signal => calls.explain(id, at, { signal }),
    10_000,
  )
  return (
    <section aria-labelledby="run">
      <h2 id="run">{dateText(at, now)}</h2>
      <ErrorBanner error={error} again={again} />
      {value !== undefined && (
        <div class="card">
          <p class="why">
            <OutcomeIcon outcome={value.verdict === 'will-run' ? 'next' : 'none'} word="" />{' '}
            {describeExplanation(value, task, now)}
          </p>
        </div>
      )}
    </section>
  )
}

function TitledJson({ title, value }: { title: string; value: unknown }): JSX.Element {
  return (
    <>
      <h3>{title}</h3>
      <pre>{typeof value === 'string' ? value : JSON.stringify(value, null, 2)}</pre>
    </>
  )
}

/** One task: what became of its last runs and why, what comes next, and what one can do about it. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { isPendingOneShot } from '../src/task/pending.ts'
import type { RunView, TaskView } from '../src/task/views.ts'
import { isWhen } from '../src/task/when.ts'
import { Backfill, mayBackfill } from './backfill.tsx'
import { learnCalendars } from './calendars.ts'
import { Coming } from './coming.tsx'
import { Dialog } from './dialog.tsx'
import { payloadOf } from './draft.ts'
import { labelOf } from './labels.ts'
import { nextInstants } from './lines.ts'
import { errorOf, useLoaded, useMesh } from './mesh.ts'
import { isFailing, timesText } from './needs.ts'
import { isOfProgram } from './origin.tsx'
import { CallButton, Loading, Trouble, useNow, useSay } from './parts.tsx'
import { hrefOf } from './place.ts'
import { useMay } from './role.tsx'
import { InstantStory, RunStory } from './run-story.tsx'
import { awaitedMessage } from './story.ts'
import { TaskInstants } from './task-instants.tsx'
import { awayText, counted, dateText, lengthText, scheduleInWords, scheduleText, sentence } from './words.ts'

const RUNS_SEEN = 100
const NEXT_SEEN = 6

/** `chosen`: the id of a run; `at`: an instant, which may have none. */
export function Task({
  id,
  chosen,
  at,
}: {
  id: string
  chosen: string | undefined
  at: string | undefined
}): JSX.Element {
  const mesh = useMesh()
  const now = useNow()
  const {
    value,
    at: knownAt,
    error,
    again,
  } = useLoaded(
    `task ${id}`,
    async signal => {
      const [task, runs] = await Promise.all([
        mesh.calls.task(id, { signal }),
        mesh.calls.runs(id, { limit: RUNS_SEEN, signal }),
      ])
      await learnCalendars(mesh.calls, [task])
      // Open ones come first, and may be older than others.
      return { task, runs: runs.toSorted((a, b) => b.scheduledAt - a.scheduledAt) }
    },
    10_000,
    event => event.type === 'gap' || ('task' in event && event.task === id),
  )
  if (value === undefined) {
    return (
      <main>
        <h1>{id}</h1>
        {error?.code === 'NOT_FOUND' ? <NoTask id={id} /> : <Trouble error={error} again={again} />}
        <Loading error={error} />
      </main>
    )
  }
  const { task, runs } = value
  const chosenAt = at === undefined || !Number.isFinite(Number(at)) ? undefined : Number(at)
  const run =
    chosenAt === undefined
      ? (runs.find(each => each.id === chosen) ?? runs[0])
      : runs.find(({ scheduledAt }) => scheduledAt === chosenAt)
  const next = task === null ? [] : nextInstants(task, Number.POSITIVE_INFINITY, NEXT_SEEN)
  return (
    <main class="task">
      <header class="top">
        <div>
          <p class="soft">
            <a href={hrefOf('tasks')}>Tasks</a>
          </p>
          <h1>{task === null ? id : labelOf(task)}</h1>
          <p class="soft">{task === null ? endedText(runs) : aboutText(task, now)}</p>
        </div>
        {task !== null && <Actions task={task} again={again} />}
      </header>
      <Trouble error={error} at={knownAt} again={again} />
      <div class="wide">
        {runs.length === 0 && (
          <section class="card">
            <p class="soft">{task === null ? 'There is nothing left of it.' : 'It has not run yet.'}</p>
          </section>
        )}
        {(runs.length > 1 || (runs.length === 1 && next.length > 0)) && (
          <TaskInstants
            {...{ id, runs, next, chosenAt, now }}
            chosen={run}
            precision={task?.policy.precision}
          />
        )}
        {run === undefined && chosenAt !== undefined && (
          <InstantStory key={chosenAt} id={id} at={chosenAt} task={task} now={now} />
        )}
        {run !== undefined && <RunStory key={run.id} run={run} task={task} now={now} again={again} />}
      </div>
      {task !== null && (
        <aside>
          <Next task={task} now={now} again={again} />
          <Settings task={task} now={now} />
        </aside>
      )}
    </main>
  )
}

function NoTask({ id }: { id: string }): JSX.Element {
  return (
    <>
      <p class="nothing soft">There is no such task: it never was, or it ended and is no longer kept.</p>
      <a class="button" href={hrefOf('tasks', undefined, { q: id })}>
        Look for it
      </a>
    </>
  )
}

function aboutText(task: TaskView, now: number): string {
  const { schedule, name, state, nextAt, lastRun } = task
  const words = scheduleInWords(schedule, now)
  const next =
    state === 'paused'
      ? 'It is paused: nothing runs until somebody resumes it.'
      : state === 'dead'
        ? 'Its last run failed for good, and nothing comes by itself.'
        : nextAt === null
          ? ''
          : `Next ${awayText(nextAt, now)}.`
  const failures = isFailing(lastRun) ? (lastRun?.failures ?? 0) : 0
  const failed = failures > 1 ? ` It failed ${timesText(failures)} in a row.` : ''
  return `${sentence(words)}, by the handler ${name}. ${next}${failed}`
}

function endedText([latest]: readonly RunView[]): string {
  return latest === undefined
    ? 'No such task: it never was, or it ended long ago.'
    : 'This task has ended. What it did is still here.'
}

function Actions({ task, again }: { task: TaskView; again: () => void }): JSX.Element {
  const { calls } = useMesh()
  const { id, state, open } = task
  const mayWork = useMay('worker')
  const [asked, setAsked] = useState<'trigger' | 'cancel' | 'message' | 'backfill' | undefined>()
  const mayOperate = useMay('operator')
  const message = open.map(awaitedMessage).find(name => name !== undefined)
  const hasSteps = open.some(({ state }) => state === 'waiting')
  const close = (): void => setAsked(undefined)
  return (
    <div class="acts">
      {state === 'dead' ? (
        <CallButton
          needs="operator"
          class="main"
          call={() => calls.retry(id)}
          done="It runs again"
          then={again}
        >
          Run again
        </CallButton>
      ) : isPendingOneShot(task) ? (
        mayWork && (
          <button type="button" class="main" onClick={() => setAsked('trigger')}>
            Run now
          </button>
        )
      ) : (
        <CallButton
          needs="worker"
          class="main"
          call={() => calls.trigger(id)}
          done="It runs now, beside its schedule"
          then={again}
        >
          Run now
        </CallButton>
      )}
      {state === 'paused' ? (
        <CallButton needs="operator" call={() => calls.resume(id)} done="It goes on" then={again}>
          Resume
        </CallButton>
      ) : (
        state !== 'dead' && (
          <CallButton needs="operator" call={() => calls.pause(id)} done="It is paused" then={again}>
            Pause
          </CallButton>
        )
      )}
      {hasSteps && mayWork && (
        <button type="button" onClick={() => setAsked('message')}>
          Send a message
        </button>
      )}
      {mayOperate && mayBackfill(task) && (
        <button type="button" onClick={() => setAsked('backfill')}>
          Backfill
        </button>
      )}
      {mayWork && (
        <a class="button" href={hrefOf('schedule', id)}>
          Change
        </a>
      )}
      {mayWork && (
        <button type="button" onClick={() => setAsked('cancel')}>
          Cancel
        </button>
      )}
      {asked === 'trigger' && (
        <Dialog title={`Run ${id} twice?`} closed={close}>
          <p>
            This one-shot task is still {state}. Running it now starts a second run from the beginning, and
            does not replace the first.
          </p>
          <div class="acts">
            <CallButton
              needs="worker"
              class="main"
              call={() => calls.trigger(id)}
              done="A second run has started"
              then={() => {
                close()
                again()
              }}
            >
              Start a second run
            </CallButton>
            <button type="button" onClick={close}>
              Leave it
            </button>
          </div>
        </Dialog>
      )}
      {asked === 'cancel' && (
        <Dialog title={`Cancel ${id}?`} closed={close}>
          <p>
            It will not run again{open.length === 0 ? '' : ', and what runs now is told to stop'}. That can
            not be undone.
          </p>
          <div class="acts">
            <CallButton
              needs="worker"
              class="main"
              call={() => calls.cancel(id)}
              done="It is cancelled"
              then={() => {
                close()
                again()
              }}
            >
              Cancel the task
            </CallButton>
            <button type="button" onClick={close}>
              Leave it
            </button>
          </div>
        </Dialog>
      )}
      {asked === 'backfill' && <Backfill task={task} close={close} />}
      {asked === 'message' && <Message id={id} name={message ?? ''} close={close} again={again} />}
    </div>
  )
}

function Message({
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
  const say = useSay()
  const [problem, setProblem] = useState('')
  const sent = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    const form = new FormData(event.currentTarget as HTMLFormElement)
    const text = String(form.get('value')).trim()
    let value: unknown
    try {
      value = payloadOf(text, 'The value')
    } catch (error) {
      setProblem(errorOf(error).message)
      return
    }
    try {
      await calls.send(id, String(form.get('name')), value)
      say('The message is sent')
      close()
      again()
    } catch (error) {
      setProblem(errorOf(error).message)
    }
  }
  return (
    <Dialog title={`A message for ${id}`} closed={close}>
      <form class="fields" onSubmit={event => void sent(event)}>
        <label>
          Name
          <input name="name" value={name} required maxLength={200} />
        </label>
        <label>
          Value, as JSON
          <textarea name="value" rows={3} placeholder="true" />
        </label>
        <p class="bad" role="alert">
          {problem}
        </p>
        <div class="acts">
          <button type="submit" class="main">
            Send
          </button>
          <button type="button" onClick={close}>
            Close
          </button>
        </div>
      </form>
    </Dialog>
  )
}

function Next({ task, now, again }: { task: TaskView; now: number; again: () => void }): JSX.Element | null {
  const { calls } = useMesh()
  const { id, schedule, state } = task
  if (isWhen(schedule)) return <Awaited task={task} all={schedule.when.all} />
  const hasSkips = 'skips' in schedule
  const instants = nextInstants(task, Number.POSITIVE_INFINITY, NEXT_SEEN)
  if (instants.length === 0 && !hasSkips) {
    return state !== 'paused' ? null : (
      <section aria-labelledby="next">
        <h2 id="next">Next</h2>
        <p class="card soft">Nothing, as it is paused.</p>
      </section>
    )
  }
  return (
    <section aria-labelledby="next">
      <h2 id="next">Next</h2>
      <Coming schedule={schedule} instants={instants} now={now} />
      {schedule.kind !== 'at' && (
        <div class="acts">
          {instants.length > 0 && (
            <CallButton needs="operator" call={() => calls.skip(id)} done="It is skipped" then={again}>
              Skip the next
            </CallButton>
          )}
          {hasSkips && (
            <CallButton
              needs="operator"
              call={() => calls.skip(id, undefined, { undo: true })}
              done="Nothing is skipped"
              then={again}
            >
              Skip nothing
            </CallButton>
          )}
        </div>
      )}
    </section>
  )
}

/** What a task with `when` waits for, and why that has not come. */
function Awaited({ task, all }: { task: TaskView; all: readonly string[] }): JSX.Element {
  const { calls } = useMesh()
  const { id, waitsFor = [] } = task
  const { value } = useLoaded(
    `awaited ${id} ${waitsFor}`,
    signal => calls.explain(id, undefined, { signal }),
    10_000,
  )
  const troubles = value?.reasons.filter(({ code }) => code === 'circle' || code.startsWith('awaited-')) ?? []
  return (
    <section aria-labelledby="next">
      <h2 id="next">Next</h2>
      <ul class="card list">
        {all.map(each => (
          <li key={each}>
            <a href={hrefOf('tasks', each)}>{each}</a>
            <span class="soft">{waitsFor.includes(each) ? 'is waited for' : 'has completed'}</span>
          </li>
        ))}
      </ul>
      {troubles.map(({ text }) => (
        <p key={text} class="bad">
          {text}
        </p>
      ))}
    </section>
  )
}

const MISFIRE = { once: 'run once, late', all: 'all run, late', skip: 'left out' } as const
const OVERLAP = {
  allow: 'may run side by side',
  skip: 'the new one is left out',
  'queue-one': 'one waits',
  'cancel-old': 'the old one is cancelled',
} as const

function Settings({ task, now }: { task: TaskView; now: number }): JSX.Element {
  const { policy, schedule, name, payload, createdAt } = task
  const { retry, timeoutMs, guarantee, misfire, overlap, tags, precision } = policy
  const retries =
    retry.max <= 1 ? 'none' : `${counted(retry.max - 1, 'time')}, from ${lengthText(retry.baseMs)} on`
  return (
    <section aria-labelledby="settings">
      <h2 id="settings">Settings</h2>
      <dl class="card facts">
        {labelOf(task) !== task.id && (
          <>
            <dt>id</dt>
            <dd>{task.id}</dd>
          </>
        )}
        <dt>handler</dt>
        <dd>
          <a href={hrefOf('tasks', undefined, { name })}>{name}</a>
        </dd>
        <dt>schedule</dt>
        <dd>{scheduleText(schedule, now)}</dd>
        <dt>retries</dt>
        <dd>{retries}</dd>
        <dt>timeout</dt>
        <dd>{timeoutMs === 0 ? 'none' : lengthText(timeoutMs)}</dd>
        <dt>guarantee</dt>
        <dd>{guarantee.replaceAll('-', ' ')}</dd>
        <dt>precision</dt>
        <dd>{precision}</dd>
        <dt>missed</dt>
        <dd>{MISFIRE[misfire.kind]}</dd>
        {schedule.kind !== 'at' && (
          <>
            <dt>overlap</dt>
            <dd>{OVERLAP[overlap]}</dd>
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
            <dt>succeeded</dt>
            <dd>last {dateText(task.lastSuccess.endedAt, now)}</dd>
          </>
        )}
        <dt>made</dt>
        <dd>
          {isOfProgram(task) && 'by a program, '}
          {dateText(createdAt, now)}
        </dd>
      </dl>
      {payload !== undefined && (
        <details>
          <summary>Payload</summary>
          <pre>{JSON.stringify(payload, null, 2)}</pre>
        </details>
      )}
    </section>
  )
}

/** The form that creates or edits a task, with a live preview of its schedule. */

import type { ComponentChildren, JSX } from 'preact'
import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import { CarillonError } from '../../src/errors.ts'
import type { HttpClient } from '../../src/http/client.ts'
import { nearest } from '../../src/lib/nearest.ts'
import type { AnyTaskOptions } from '../../src/model/task/options/options.ts'
import { updateObstacleOf } from '../../src/model/task/update-obstacles.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { calendars, refreshCalendars } from '../data/calendars.ts'
import { errorOf, LOAD_ONCE, useLoaded, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { MISFIRE_LABELS, messageWithLabel, OVERLAP_LABELS } from '../parts/format.ts'
import { ErrorBanner, useNotify, useNow } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { goTo } from '../use-route.ts'
import {
  changesOf,
  type Draft,
  draftOf,
  emptyDraft,
  type Field,
  formFieldOfError,
  isRecurring,
  optionsOf,
  type ScheduleKind,
  validateDraft,
} from './draft.ts'
import { DefinedInCodeNote, isDefinedInCode } from './origin.tsx'
import { Preview } from './preview.tsx'

/** Edits the task `id`, or creates a task if `id` is undefined. */
export function TaskForm({ id }: { id: string | undefined }): JSX.Element {
  const mesh = useMesh()
  const [loads, setLoads] = useState(0)
  const { value, error, again } = useLoaded(
    `form ${id} ${loads}`,
    async signal => {
      const [status, task] = await Promise.all([
        mesh.calls.status({ signal }),
        id === undefined ? null : mesh.calls.task(id, { signal }),
        refreshCalendars(mesh.calls),
      ])
      return { handlers: status.handlers, task }
    },
    LOAD_ONCE,
  )
  if (value === undefined || (id !== undefined && value.task === null))
    return (
      <main>
        <h1>{id ?? 'New task'}</h1>
        <ErrorBanner error={error} again={again} />
        {value !== undefined && <p class="soft nothing">This task does not exist or has finished.</p>}
      </main>
    )
  const { task, handlers } = value
  const obstacle = task === null ? undefined : updateObstacleOf(task)
  if (obstacle !== undefined)
    return (
      <main>
        <h1>Cannot edit {id}</h1>
        <p class="soft nothing">{obstacle}</p>
        <a class="button" href={hrefOf('tasks', id)}>
          Show the task
        </a>
      </main>
    )
  const first = task === null ? emptyDraft() : draftOf(task)
  return (
    <Form task={task ?? undefined} first={first} handlers={handlers} reload={() => setLoads(loads + 1)} />
  )
}

interface FormParts {
  readonly draft: Draft
  readonly set: (field: Field, value: string) => void
  /** The current validation error, which is shown next to its field. */
  readonly problem: CarillonError | undefined
  /** True if the field is invalid or was typed in. Such a field stays visible, even if the other choices do not need it. */
  readonly mustShow: (field: Field) => boolean
}

function Form({
  task,
  first,
  handlers,
  reload,
}: {
  task: TaskView | undefined
  first: Draft
  handlers: readonly string[]
  reload: () => void
}): JSX.Element {
  const { calls } = useMesh()
  const notify = useNotify()
  const now = useNow()
  const [draft, setDraft] = useState(first)
  const [saveError, setSaveError] = useState<CarillonError | undefined>()
  const [isBusy, setBusy] = useState(false)
  const form = useRef<HTMLFormElement>(null)
  const result = useMemo(() => validateDraft(draft, task, Date.now()), [draft, task])
  const problem = saveError ?? result.error
  const isStale = task !== undefined && (saveError?.code === 'CONFLICT' || saveError?.code === 'NOT_FOUND')
  const canSchedule = useHasRole('worker')
  const typedIn = useRef(new Set<Field>()).current
  const [isFormError, setFormError] = useState(false)
  const parts: FormParts = {
    draft,
    problem,
    mustShow: field => typedIn.has(field) || (problem !== undefined && formFieldOfError(problem) === field),
    set: (field, value) => {
      typedIn.add(field)
      setDraft(before => ({ ...before, [field]: value }))
      setSaveError(undefined)
    },
  }
  // An error is never hidden: its section opens, or it appears above the buttons. Only the user closes a section.
  useLayoutEffect(() => {
    const field = form.current?.querySelector<HTMLElement>('[aria-invalid=true]')
    field?.closest('details')?.setAttribute('open', '')
    if (saveError !== undefined) field?.focus()
    setFormError(field == null)
  }, [problem])
  const save = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    const { error } = validateDraft(draft, task, Date.now(), true)
    if (error !== undefined) return setSaveError(error)
    if (isBusy) return
    setBusy(true)
    try {
      if (task === undefined) {
        const id = await createTask(calls, optionsOf(draft))
        notify('Task created')
        return goTo(hrefOf('tasks', id))
      }
      const changes = changesOf(draft, task)
      const isChanged =
        Object.keys(changes).length > 0 &&
        (await calls.update(task.id, changes, { ifUnchanged: task.version })).changed
      notify(isChanged ? 'Task saved' : 'Nothing has changed')
      goTo(hrefOf('tasks', task.id))
    } catch (error) {
      setSaveError(errorOf(error))
    }
    setBusy(false)
  }
  return (
    <main class="making">
      <header class="top">
        <p class="soft">
          <a href={task === undefined ? hrefOf('tasks') : hrefOf('tasks', task.id)}>
            {task === undefined ? 'Tasks' : task.id}
          </a>
        </p>
        <h1>{task === undefined ? 'New task' : `Edit ${task.id}`}</h1>
        {task !== undefined && isDefinedInCode(task) && <DefinedInCodeNote task={task} />}
      </header>
      <form ref={form} class="fields" noValidate onSubmit={event => void save(event)}>
        <TaskFields parts={parts} handlers={handlers} isNew={task === undefined} />
        <ScheduleFields parts={parts} isNew={task === undefined} />
        <aside>
          <Preview valid={result.schedule} task={task} id={draft.id.trim()} now={now} />
        </aside>
        <RetryFields parts={parts} />
        <AdvancedFields parts={parts} isNew={task === undefined} />
        {isStale ? (
          <div class="trouble" role="alert">
            <p>
              <b>Nothing was saved.</b> {saveError?.message}
            </p>
            <button type="button" onClick={reload}>
              Reload the form
            </button>
          </div>
        ) : (
          isFormError &&
          problem !== undefined && (
            <p class="bad" role="alert">
              {problem.message}
            </p>
          )
        )}
        <div class="acts">
          {!canSchedule && <p class="soft">Your role is read-only and cannot schedule tasks.</p>}
          {canSchedule && (
            <button type="submit" class="main" aria-busy={isBusy}>
              {task === undefined ? 'Create task' : 'Save'}
            </button>
          )}
          <a class="button" href={task === undefined ? hrefOf('tasks') : hrefOf('tasks', task.id)}>
            Discard
          </a>
        </div>
      </form>
    </main>
  )
}

/** Returns the task's ID. Never replaces an existing task. */
async function createTask(calls: HttpClient, options: AnyTaskOptions): Promise<string> {
  if (options.id !== undefined && (await calls.task(options.id)) !== null)
    throw new CarillonError(
      'CONFLICT',
      `Task ${options.id} already exists. Edit that task, or choose another ID.`,
      { field: 'id' },
    )
  const [answer] = await calls.scheduleEach([options])
  if (answer === undefined) throw new CarillonError('UNREACHABLE', 'The node did not respond.')
  if ('error' in answer) throw new CarillonError('INVALID', answer.error.message, answer.error)
  return answer.id
}

function TaskFields({
  parts,
  handlers,
  isNew,
}: {
  parts: FormParts
  handlers: readonly string[]
  isNew: boolean
}): JSX.Element {
  const name = parts.draft.name.trim()
  const isUnknown = name !== '' && !handlers.includes(name)
  const near = isUnknown ? nearest(name, handlers) : undefined
  return (
    <fieldset>
      <legend>Task</legend>
      <div class="pair">
        <TextField
          parts={parts}
          field="name"
          label="Handler"
          list="handlers"
          autoFocus={isNew}
          readOnly={!isNew}
        >
          {isUnknown &&
            `This node does not have this handler. Runs wait unless another process has it.${near === undefined ? '' : ` Did you mean ${near}?`}`}
        </TextField>
        {isNew && (
          <TextField parts={parts} field="id" label="ID" placeholder="auto-generated">
            Optional. A custom ID makes the task easier to find.
          </TextField>
        )}
      </div>
      <datalist id="handlers">
        {handlers.map(each => (
          <option key={each} value={each} />
        ))}
      </datalist>
      <TextField parts={parts} field="payload" label="Payload (JSON)" rows={3} placeholder="none" />
    </fieldset>
  )
}

const SCHEDULE_KINDS: readonly { readonly when: ScheduleKind; readonly title: string }[] = [
  { when: 'cron', title: 'Cron' },
  { when: 'rrule', title: 'RRULE' },
  { when: 'every', title: 'Interval' },
  { when: 'at', title: 'At a time' },
  { when: 'after', title: 'After a delay' },
  { when: 'now', title: 'Now' },
  { when: 'when', title: 'After other tasks' },
]

const CRON_SUGGESTIONS = [
  ['0 9 * * 1-5', 'weekdays at 09:00'],
  ['0 2 * * *', 'daily at 02:00'],
  ['0 * * * *', 'every hour'],
  ['*/15 * * * *', 'every 15 minutes'],
  ['0 6 1 * *', 'monthly on the 1st at 06:00'],
] as const

function ScheduleFields({ parts, isNew }: { parts: FormParts; isNew: boolean }): JSX.Element {
  const { draft, set, mustShow } = parts
  const [hasExtras] = useState([draft.start, draft.end, draft.max, draft.jitter].some(Boolean))
  const { when } = draft
  const isLocal = when === 'cron' || when === 'rrule'
  const hasCalendars = draft.except !== '' || draft.only !== ''
  const hasZone =
    isLocal ||
    mustShow('tz') ||
    when === 'at' ||
    (when === 'when' ? draft.per !== '' : draft.start + draft.end !== '' || hasCalendars)
  return (
    <fieldset>
      <legend>Schedule</legend>
      <div class="ways" role="radiogroup" aria-label="Schedule type">
        {SCHEDULE_KINDS.filter(way => isNew || way.when !== 'now').map(way => (
          <label key={way.when}>
            <input
              type="radio"
              name="when"
              value={way.when}
              checked={way.when === when}
              onChange={() => set('when', way.when)}
            />
            <span>{way.title}</span>
          </label>
        ))}
      </div>
      <div class="pair">
        {when === 'cron' && (
          <TextField parts={parts} field="cron" label="Cron expression" list="patterns">
            Minute, hour, day, month and weekday. An optional extra first field sets the seconds.
          </TextField>
        )}
        {when === 'rrule' && (
          <TextField parts={parts} field="rrule" label="iCalendar recurrence rule" rows={2}>
            The rule starts at its DTSTART or at “Start time”. Put RDATE and EXDATE on separate lines.
          </TextField>
        )}
        {when === 'every' && (
          <TextField parts={parts} field="every" label="Interval">
            For example, 90s, 15m, 1h30m or 2d.
          </TextField>
        )}
        {when === 'at' && (
          <TextField parts={parts} field="at" label="Date and time" type="datetime-local" step={1} />
        )}
        {when === 'after' && (
          <TextField parts={parts} field="after" label="Delay">
            For example, 90s, 15m, 1h30m or 2d.
          </TextField>
        )}
        {when === 'when' && (
          <>
            <TextField parts={parts} field="awaited" label="Task IDs" placeholder="load, rates">
              The task runs whenever {draft.match} of these tasks have completed since its last run.
            </TextField>
            <SelectField
              parts={parts}
              field="match"
              label="Wait for"
              values={{ all: 'all tasks', any: 'any task' }}
            />
            <SelectField
              parts={parts}
              field="per"
              label="Pair by period"
              values={{ '': 'none', hour: 'hour', day: 'day', week: 'week', month: 'month' }}
            />
            <TextField parts={parts} field="max" label="Maximum runs" inputMode="numeric" />
          </>
        )}
        {hasZone && <TextField parts={parts} field="tz" label="Time zone" list="zones" />}
        {when === 'every' && (
          <SelectField parts={parts} field="from" label="Interval mode" values={INTERVAL_MODE_LABELS} />
        )}
      </div>
      <datalist id="patterns">
        {CRON_SUGGESTIONS.map(([pattern, words]) => (
          <option key={pattern} value={pattern}>
            {words}
          </option>
        ))}
      </datalist>
      <datalist id="zones">
        {['UTC', ...Intl.supportedValuesOf('timeZone')].map(zone => (
          <option key={zone} value={zone} />
        ))}
      </datalist>
      {isRecurring(draft) && (
        <details open={hasExtras || undefined}>
          <summary>Start, end, jitter and daylight saving time</summary>
          <div class="pair">
            <TextField parts={parts} field="start" label="Start time" type="datetime-local" />
            <TextField parts={parts} field="end" label="End time" type="datetime-local" />
            <TextField parts={parts} field="max" label="Maximum runs" inputMode="numeric" />
            <TextField parts={parts} field="jitter" label="Jitter">
              Delays the task by a fixed offset within this duration, to spread load. Enter “auto” to pick the
              least busy minute of the hour when you save.
            </TextField>
            {isNew && <SelectField parts={parts} field="first" label="First run" values={FIRST_RUN_LABELS} />}
            {isLocal && (
              <>
                <SelectField
                  parts={parts}
                  field="gap"
                  label="If a clock change skips the time"
                  values={DST_GAP_LABELS}
                />
                <SelectField
                  parts={parts}
                  field="twice"
                  label="If a clock change repeats the time"
                  values={DST_OVERLAP_LABELS}
                />
              </>
            )}
          </div>
        </details>
      )}
      {when !== 'when' && (calendars.size > 0 || hasCalendars) && (
        <div class="pair">
          <TextField
            parts={parts}
            field="except"
            label="Exclude calendars"
            list="calendars"
            placeholder="none"
          />
          <TextField
            parts={parts}
            field="only"
            label="Restrict to calendar"
            list="calendars"
            placeholder="none"
          />
          {hasCalendars && isRecurring(draft) && (
            <SelectField
              parts={parts}
              field="otherwise"
              label="Excluded occurrences"
              values={EXCLUDED_OCCURRENCE_LABELS}
            />
          )}
          <datalist id="calendars">
            {[...calendars.keys()].map(name => (
              <option key={name} value={name} />
            ))}
          </datalist>
        </div>
      )}
    </fieldset>
  )
}

const INTERVAL_MODE_LABELS = { phase: 'fixed rate', completion: 'fixed delay after each run' }
const FIRST_RUN_LABELS = { '': 'on schedule', now: 'when the task is created' }
const EXCLUDED_OCCURRENCE_LABELS = {
  skip: 'skip',
  next: 'move to the next allowed time',
  previous: 'move to the previous allowed time',
}
const DST_GAP_LABELS = { auto: 'same as cron', skip: 'skip', shift: 'run later' }
const DST_OVERLAP_LABELS = {
  auto: 'same as cron',
  first: 'run the first time',
  second: 'run the second time',
  both: 'run both times',
}
const BACKOFF_LABELS = { exponential: 'exponential', fixed: 'fixed', immediate: 'none' }
const GUARANTEE_LABELS = {
  'at-least-once': 'at least once',
  'at-most-once': 'at most once',
  'exactly-once': 'exactly once',
}
const PRECISION_LABELS = { high: 'high', normal: 'normal', low: 'low' }

function RetryFields({ parts }: { parts: FormParts }): JSX.Element {
  const { guarantee, attempts, retryKind } = parts.draft
  const isOnce = guarantee === 'at-most-once'
  return (
    <fieldset>
      <legend>Retries</legend>
      {isOnce ? (
        <p class="soft">At-most-once tasks are never retried automatically.</p>
      ) : (
        <div class="pair">
          <TextField parts={parts} field="attempts" label="Maximum attempts" inputMode="numeric" />
          {attempts.trim() !== '1' && (
            <>
              <SelectField parts={parts} field="retryKind" label="Backoff" values={BACKOFF_LABELS} />
              {(retryKind !== 'immediate' || parts.mustShow('retryBase')) && (
                <TextField parts={parts} field="retryBase" label="Initial delay" />
              )}
              {(retryKind === 'exponential' || parts.mustShow('retryMaxDelay')) && (
                <TextField parts={parts} field="retryMaxDelay" label="Maximum delay" />
              )}
            </>
          )}
        </div>
      )}
    </fieldset>
  )
}

function AdvancedFields({ parts, isNew }: { parts: FormParts; isNew: boolean }): JSX.Element {
  const { draft } = parts
  return (
    <details>
      <summary>Advanced: timeout, overlap, tags</summary>
      <div class="pair">
        <TextField
          parts={parts}
          field="timeout"
          label="Timeout per attempt"
          placeholder="handler's default"
        />
        <TextField parts={parts} field="doneBy" label="Done by" placeholder="no deadline">
          A time of day, such as 06:00, in {draft.tz.trim() || 'UTC'} unless you add a time zone. Alerts
          report runs that will miss this deadline.
        </TextField>
        <TextField parts={parts} field="onFailure" label="On failure" placeholder="handler's default">
          The handler that runs after a permanent failure.
        </TextField>
        {isRecurring(draft) && (
          <SelectField parts={parts} field="overlap" label="If runs overlap" values={OVERLAP_LABELS} />
        )}
        <SelectField
          parts={parts}
          field="misfire"
          label="Missed runs (misfire policy)"
          values={MISFIRE_LABELS}
        />
        {isNew && <SelectField parts={parts} field="guarantee" label="Guarantee" values={GUARANTEE_LABELS} />}
        <SelectField parts={parts} field="precision" label="Precision" values={PRECISION_LABELS} />
        <TextField parts={parts} field="priority" label="Priority (-100 to 100)" inputMode="numeric" />
        <TextField parts={parts} field="tags" label="Tags (comma-separated)">
          Put a tag that contains a comma in double quotes.
        </TextField>
        <TextField parts={parts} field="keep" label="Run history retention" placeholder="node default" />
      </div>
    </details>
  )
}

interface FieldAttributes {
  readonly type?: 'text' | 'datetime-local'
  readonly list?: string
  readonly placeholder?: string
  readonly inputMode?: 'numeric'
  readonly step?: number
  readonly autoFocus?: boolean
  readonly readOnly?: boolean
}

/** A text field that shows either its hint or its validation error. */
function TextField({
  parts: { draft, set, problem },
  field,
  label,
  rows,
  children,
  ...attributes
}: FieldAttributes & {
  parts: FormParts
  field: Field
  label: string
  rows?: number
  children?: ComponentChildren
}): JSX.Element {
  const isWrong = problem !== undefined && formFieldOfError(problem) === field
  const own = {
    id: `of-${field}`,
    value: draft[field],
    'aria-invalid': isWrong,
    'aria-describedby': `hint-${field}`,
  }
  return (
    <div class="field">
      <label for={own.id}>{label}</label>
      {rows === undefined ? (
        <input
          {...own}
          {...(attributes as object)}
          autoComplete="off"
          spellcheck={false}
          onInput={event => set(field, event.currentTarget.value)}
        />
      ) : (
        <textarea
          {...own}
          {...(attributes as object)}
          rows={rows}
          spellcheck={false}
          onInput={event => set(field, event.currentTarget.value)}
        />
      )}
      <p id={`hint-${field}`} class={isWrong ? 'bad small' : 'soft small'}>
        {isWrong ? messageWithLabel(problem, label) : children}
      </p>
    </div>
  )
}

function SelectField({
  parts: { draft, set },
  field,
  label,
  values,
}: {
  parts: FormParts
  field: Field
  label: string
  values: Readonly<Record<string, string>>
}): JSX.Element {
  return (
    <label class="field">
      {label}
      <select value={draft[field]} onChange={event => set(field, event.currentTarget.value)}>
        {Object.entries(values).map(([value, words]) => (
          <option key={value} value={value}>
            {words}
          </option>
        ))}
      </select>
    </label>
  )
}

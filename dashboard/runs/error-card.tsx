/**
 * Cards for runs that failed with the same error. The server retries a whole group. The user can also choose single
 * runs, and can edit the payloads in both cases.
 */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import {
  type FailureGroup,
  type Failures,
  failureText,
} from '../../src/model/task/failures/failure-groups.ts'
import type { RunView } from '../../src/model/task/views.ts'
import { errorOf, LOAD_ONCE, type LoadState, useLoaded, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { dateText, numberText, pluralize } from '../parts/format.ts'
import { labelOfRun } from '../parts/labels.ts'
import { OutcomeIcon } from '../parts/marks.tsx'
import { ErrorBanner, Loading, useNotify } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { BulkButton } from '../tasks/bulk-dialog.tsx'
import { useRoute } from '../use-route.ts'
import { EditPayloadDialog } from './edit-payload-dialog.tsx'
import { type FailureScope, loadGroupRuns } from './error-groups.ts'
import { redrive, redriveSummary } from './redrive.ts'

const GROUPS_SHOWN = 5
const GROUPS_PER_PAGE = 50

export function FailureGroups({
  failures: { value, at, error, again },
  scope,
  now,
}: {
  failures: LoadState<Failures>
  scope: FailureScope
  now: number
}): JSX.Element | null {
  const [shown, setShown] = useState(GROUPS_SHOWN)
  const groups = value?.failures ?? []
  if (value !== undefined && groups.length === 0 && error === undefined) return null
  return (
    <section class="failures" aria-labelledby="errors">
      <h2 id="errors">
        Failures by error{' '}
        <span>{scope.since !== undefined && `since ${dateText(Number(scope.since), now)}`}</span>
      </h2>
      <ErrorBanner error={error} at={at} again={again} />
      {value === undefined && <Loading error={error} />}
      {groups.length > 0 && (
        <ul class="errors">
          {groups.slice(0, shown).map(group => (
            <ErrorCard key={group.id} {...{ group, scope, now, again }} />
          ))}
        </ul>
      )}
      {groups.length > shown && (
        <p class="more">
          <button type="button" onClick={() => setShown(shown + GROUPS_PER_PAGE)}>
            Show more of the {numberText(groups.length)} errors
          </button>
        </p>
      )}
    </section>
  )
}

interface CardProps {
  group: FailureGroup
  scope: FailureScope
  now: number
  again: () => void
}

function ErrorCard({ group, scope: { state, tag }, now, again }: CardProps): JSX.Element {
  const mesh = useMesh()
  const canRetry = useHasRole('operator')
  const [selected, setSelected] = useState<readonly RunView[]>([])
  const [isOpen, setOpen] = useState(false)
  const { id: failure, name, count, firstAt, lastAt, tasks } = group
  const filter = { name, failure, queueState: state, tag }
  const { when } = useRoute().query
  const listHref =
    state === undefined
      ? hrefOf('runs', undefined, { when, name, failure, tag })
      : hrefOf('tasks', undefined, { name, failure, state, tag })
  const errorText = failureText(group) || group.error.name
  const retried = (runs: readonly RunView[]): void => {
    setSelected(selected.filter(run => !runs.includes(run)))
    again()
  }
  return (
    <li class="need">
      <OutcomeIcon outcome="failed" />
      <div>
        <h3>{errorText}</h3>
        <p>
          {name}: <a href={listHref}>{pluralize(count, state === undefined ? 'run' : 'task')}</a>,{' '}
          {count > 1 && `from ${dateText(firstAt, now)} to `}
          {dateText(lastAt, now)}
        </p>
      </div>
      <div class="do">
        <a
          class="button main"
          href={hrefOf('tasks', tasks[0], state === 'retrying' ? {} : { ended: String(lastAt) })}
        >
          Details
        </a>
        {state === 'retrying' ? (
          <BulkButton action="retry" {...{ filter, errorText }}>
            Retry now
          </BulkButton>
        ) : selected.length > 0 ? (
          <RetryRunsButtons
            label={`Retry ${numberText(selected.length)} selected`}
            load={async () => selected}
            retried={retried}
          />
        ) : count === 1 ? (
          canRetry && (
            <RetryRunsButtons
              label="Retry"
              load={async () =>
                (await loadGroupRuns(mesh, group, tag)).filter(run => run.task === tasks[0]).slice(0, 1)
              }
              retried={retried}
            />
          )
        ) : (
          <>
            <BulkButton action="retry" {...{ filter, errorText }}>
              Retry all
            </BulkButton>
            <BulkButton action="retry" {...{ filter, errorText }} editsPayload>
              Edit and retry
            </BulkButton>
          </>
        )}
      </div>
      {canRetry && count > 1 && state !== 'retrying' && (
        <details onToggle={event => setOpen(event.currentTarget.open)}>
          <summary>Select runs</summary>
          {isOpen && <RunPicker {...{ group, tag, selected, setSelected, now }} />}
        </details>
      )}
    </li>
  )
}

function RetryRunsButtons({
  label,
  load,
  retried,
}: {
  label: string
  load: () => Promise<readonly RunView[]>
  retried: (runs: readonly RunView[]) => void
}): JSX.Element {
  const { calls } = useMesh()
  const notify = useNotify()
  const [isBusy, setBusy] = useState(false)
  const [edited, setEdited] = useState<readonly RunView[]>()
  const retry = async (runs: readonly RunView[]): Promise<void> => {
    const outcome = await redrive(calls, runs)
    notify(redriveSummary(outcome), outcome.refused > 0)
    retried([...outcome.started, ...outcome.well])
  }
  const withRuns = async (act: (runs: readonly RunView[]) => unknown): Promise<void> => {
    if (isBusy) return
    setBusy(true)
    try {
      const runs = await load()
      if (runs.length === 0) notify('The run no longer needs a retry')
      else await act(runs)
    } catch (error) {
      notify(errorOf(error).message, true)
    }
    setBusy(false)
  }
  return (
    <>
      <button type="button" aria-busy={isBusy} onClick={() => void withRuns(retry)}>
        {label}
      </button>
      <button type="button" onClick={() => void withRuns(setEdited)}>
        Edit and retry
      </button>
      {edited !== undefined && (
        <EditPayloadDialog runs={edited} closed={() => setEdited(undefined)} driven={retried} />
      )}
    </>
  )
}

interface PickerProps extends Pick<CardProps, 'group' | 'now'> {
  tag: string | undefined
  selected: readonly RunView[]
  setSelected: (runs: readonly RunView[]) => void
}

function RunPicker({ group, tag, selected, setSelected, now }: PickerProps): JSX.Element {
  const mesh = useMesh()
  const {
    value: runs,
    error,
    again,
  } = useLoaded(
    `group ${group.id} ${group.count}`,
    signal => loadGroupRuns(mesh, group, tag, signal),
    LOAD_ONCE,
  )
  const ids = new Set(selected.map(({ id }) => id))
  const toggle = (run: RunView): void =>
    setSelected(ids.has(run.id) ? selected.filter(({ id }) => id !== run.id) : [...selected, run])
  if (runs === undefined)
    return error === undefined ? <Loading error={error} /> : <ErrorBanner error={error} again={again} />
  return (
    <>
      <p class="more">
        <button type="button" onClick={() => setSelected(ids.size > 0 ? [] : runs)}>
          {ids.size > 0 ? 'Clear the selection' : `Select the latest ${pluralize(runs.length, 'run')}`}
        </button>
      </p>
      <ul class="picks">
        {runs.map(run => (
          <li key={run.id}>
            <label>
              <input type="checkbox" checked={ids.has(run.id)} onChange={() => toggle(run)} />
              <span>{labelOfRun(run)}</span>
              <span class="soft">{dateText(run.scheduledAt, now)}</span>
            </label>
          </li>
        ))}
      </ul>
    </>
  )
}

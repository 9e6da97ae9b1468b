/** The table of queues: one row per handler, with exact counts that link to their tasks. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { QUEUE_STATES, type QueueList, type QueueView } from '../../src/model/task/controls/queues.ts'
import type { StatusView } from '../../src/model/task/views.ts'
import { type LoadState, useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { formatDuration, numberText } from '../parts/format.ts'
import { CallButton, ErrorBanner, Loading } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { ConcurrencyDialog, PauseQueueDialog } from './queue-dialogs.tsx'

const ROWS_SHOWN = 12
const TITLES = [...QUEUE_STATES, 'oldest', 'in/s', 'out/s', 'drains in']

interface QueuesProps {
  queues: LoadState<QueueList>
  status: StatusView | undefined
  /** Called after the user has changed a queue. */
  changed: () => void
}

export function Queues({ queues: { value, at, error, again }, status, changed }: QueuesProps): JSX.Element {
  const isOperator = useHasRole('operator')
  const [showsAll, setShowsAll] = useState(false)
  const [dialog, setDialog] = useState<{ kind: 'pause' | 'concurrency'; name: string }>()
  const rows = value ?? []
  // The rows keep their order by name, so that a button does not move under the pointer.
  const busiest = new Set(rows.toSorted((a, b) => backlogOf(b) - backlogOf(a)).slice(0, ROWS_SHOWN))
  const shown = showsAll ? rows : rows.filter(row => busiest.has(row))
  const OpenDialog = dialog?.kind === 'pause' ? PauseQueueDialog : ConcurrencyDialog
  return (
    <div class="queues">
      <h2 id="queues">Queues</h2>
      <ErrorBanner error={error} at={at} again={again} />
      {value === undefined && <Loading error={error} />}
      {value?.partial === true && (
        <p class="late coverage" role="status">
          These counts are partial. {value.reasons.join(' ')}
        </p>
      )}
      {rows.length > 0 && (
        <section class="card" aria-labelledby="queues">
          <table>
            <thead>
              <tr>
                <th scope="col">handler</th>
                {TITLES.map(title => (
                  <th key={title} scope="col">
                    {title}
                  </th>
                ))}
                {isOperator && (
                  <th scope="col">
                    <span class="unseen">actions</span>
                  </th>
                )}
              </tr>
            </thead>
            <tbody>
              {shown.map(queue => (
                <Row
                  key={queue.name}
                  {...{ queue, status, changed }}
                  open={kind => setDialog({ kind, name: queue.name })}
                />
              ))}
            </tbody>
          </table>
        </section>
      )}
      {shown.length < rows.length && (
        <p class="more">
          <button type="button" onClick={() => setShowsAll(true)}>
            Show all {numberText(rows.length)} queues
          </button>
        </p>
      )}
      {dialog !== undefined && (
        <OpenDialog name={dialog.name} status={status} then={changed} closed={() => setDialog(undefined)} />
      )}
    </div>
  )
}

function backlogOf({ queued, running, retrying, dead }: QueueView): number {
  return queued + running + retrying + dead
}

interface RowProps extends Omit<QueuesProps, 'queues'> {
  queue: QueueView
  open: (dialog: 'pause' | 'concurrency') => void
}

function Row({ queue, status, changed, open }: RowProps): JSX.Element {
  const { calls } = useMesh()
  const isOperator = useHasRole('operator')
  const { name, oldestQueuedMs, inPerSecond, outPerSecond, drainMs } = queue
  const hold = status && holdOf(name, status)
  return (
    <tr>
      <th scope="row">
        <a href={hrefOf('tasks', undefined, { name })}>{name}</a>{' '}
        {hold !== undefined && <span class="late small">{hold}</span>}
      </th>
      {QUEUE_STATES.map(state => (
        <td
          key={state}
          data-title={state}
          class={queue[state] === 0 ? 'zero' : state === 'dead' ? 'bad' : ''}
        >
          <a href={hrefOf('tasks', undefined, { name, state })}>{numberText(queue[state])}</a>
        </td>
      ))}
      <td data-title="oldest">{oldestQueuedMs === null ? '–' : formatDuration(oldestQueuedMs)}</td>
      <td data-title="in/s">{rateText(inPerSecond)}</td>
      <td data-title="out/s">{rateText(outPerSecond)}</td>
      <td data-title="drains in">
        {drainMs === null || (hold !== undefined && drainMs > 0)
          ? 'not draining'
          : drainMs === 0
            ? '–'
            : formatDuration(drainMs)}
      </td>
      {isOperator && (
        <td class="controls">
          {hold !== undefined && (
            <CallButton
              needs="operator"
              call={() => calls.resumeQueue(name)}
              done={`Queue ${name} resumed`}
              then={changed}
            >
              Resume
            </CallButton>
          )}
          {hold !== 'paused' && (
            <button type="button" onClick={() => open('pause')}>
              Pause
            </button>
          )}
          <button type="button" onClick={() => open('concurrency')}>
            Concurrency
          </button>
        </td>
      )}
    </tr>
  )
}

/** Returns why the whole queue starts no runs, if `resumeQueue()` can end that state. */
function holdOf(
  name: string,
  { pausedQueues = [], limits = [] }: StatusView,
): 'paused' | 'breaker open' | 'backing off' | undefined {
  if (pausedQueues.some(pause => pause.name === name && pause.tenant === null)) return 'paused'
  const own = limits.filter(
    limit => (limit.handlers ?? [limit.name]).includes(name) && (limit.per ?? limit.tenant) === undefined,
  )
  if (own.some(limit => limit.circuitOpen === true)) return 'breaker open'
  return own.some(limit => limit.paused !== undefined) ? 'backing off' : undefined
}

function rateText(perSecond: number): string {
  return numberText(perSecond < 10 ? Number(perSecond.toPrecision(2)) : Math.round(perSecond))
}

/**
 * The Forecast view: the load of the next 24 hours, its spikes ("herds"), and an action that spreads them with jitter.
 */

import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { CarillonError } from '../src/errors.ts'
import {
  contributesToSpike,
  FORECAST_MINUTES,
  Forecast,
  type LoadSpike,
  OTHER_HANDLERS,
  suggestedJitterMs,
} from '../src/model/task/schedule/forecast.ts'
import type { TaskView } from '../src/model/task/views.ts'
import { calendars } from './data/calendars.ts'
import { errorOf, type Mesh, useDisconnectedSince, useMesh } from './data/mesh.ts'
import { useHasRole } from './data/role.tsx'
import { Chart } from './parts/chart.tsx'
import { Dialog } from './parts/dialog.tsx'
import { clockText, formatDuration, formatExactDuration, numberText, pluralize } from './parts/format.ts'
import { OutcomeIcon } from './parts/marks.tsx'
import { ErrorBanner, useNotify } from './parts/parts.tsx'
import { hrefOf } from './route.ts'
import { isDefinedInCode } from './task/origin.tsx'
import { callEach } from './tasks/bulk.ts'

const PAGE_SIZE = 1000
const RETRY_DELAY_MS = 5000
const MINUTE_MS = 60_000
const LOAD_SPIKES_SHOWN = 6
const HANDLERS_SHOWN = 12

interface ForecastProgress {
  readonly forecast: Forecast
  /** The number of tasks loaded so far. */
  readonly seen: number
  /** True once all tasks have been loaded. */
  readonly isWhole: boolean
  readonly error?: CarillonError | undefined
}

export function ForecastPage(): JSX.Element {
  const mesh = useMesh()
  const [version, setVersion] = useState(0)
  const [own, setReading] = useState<ForecastProgress | undefined>()
  const again = (): void => setVersion(count => count + 1)
  useEffect(() => {
    const ended = new AbortController()
    let timer: ReturnType<typeof setTimeout> | undefined
    void loadForecast(mesh, ended.signal, next => {
      if (next.isWhole) mesh.cache('forecast', next)
      if (next.error !== undefined) timer = setTimeout(again, RETRY_DELAY_MS)
      // Keep showing the previous complete forecast until the new one is complete.
      setReading(before =>
        next.isWhole || before?.isWhole !== true ? next : { ...before, error: next.error ?? before.error },
      )
    })
    return () => {
      clearTimeout(timer)
      ended.abort()
    }
  }, [mesh, version])
  useDisconnectedSince()
  const known = mesh.cachedIfOffline<ForecastProgress>('forecast')
  const reading = own?.isWhole === true || known === undefined ? own : { ...known.value, error: own?.error }
  if (reading === undefined || !reading.isWhole)
    return (
      <main>
        <h1>The next 24 hours</h1>
        <ErrorBanner error={reading?.error} again={again} />
        {reading?.error === undefined && (
          <p class="soft nothing" role="status">
            Loading schedules: {pluralize(reading?.seen ?? 0, 'task')} so far…
          </p>
        )}
      </main>
    )
  const { forecast, seen } = reading
  const { counts, from, total, median: usual } = forecast
  const herds = forecast.herds()
  const most = Math.max(...counts)
  const isMarked = new Set(herds.flatMap(({ at }) => at))
  const at = Array.from({ length: FORECAST_MINUTES }, (_, i) => from + i * MINUTE_MS)
  return (
    <main class="history">
      <ErrorBanner error={reading.error} at={known?.at} again={again} />
      <header class="top">
        <h1>{headline(total, most, herds)}</h1>
        <p class="soft">
          Based on the schedules of {pluralize(seen, 'task')} at {clockText(from)}.{' '}
          {total > 0 && `The median is ${pluralize(usual, 'run')} per minute. `}Retries, manual runs and tasks
          created later are not included.
        </p>
      </header>
      {total > 0 && (
        <section class="card" aria-labelledby="load">
          <h2 id="load">Scheduled runs per minute</h2>
          <Chart
            at={at}
            series={[
              { label: 'runs', tone: 'run', values: [...counts], isFilled: true },
              {
                label: 'spike',
                tone: 'late',
                values: at.map((minute, i) => (isMarked.has(minute) ? (counts[i] ?? null) : null)),
              },
            ]}
            text={numberText}
            about={`${headline(total, most, herds)} The busiest minute is ${clockText(at[counts.indexOf(most)] ?? from)}.`}
          />
        </section>
      )}
      {herds.length > 0 && (
        <section aria-labelledby="herds">
          <h2 id="herds">Load spikes</h2>
          <ul class="errors">
            {herds.slice(0, LOAD_SPIKES_SHOWN).map(herd => (
              <LoadSpikeCard key={herd.key} herd={herd} usual={usual} again={again} />
            ))}
          </ul>
        </section>
      )}
      <HandlerTotals forecast={forecast} />
      <p>
        <button type="button" onClick={again}>
          Refresh
        </button>
      </p>
    </main>
  )
}

async function loadForecast(
  mesh: Mesh,
  signal: AbortSignal,
  onProgress: (reading: ForecastProgress) => void,
): Promise<void> {
  const forecast = new Forecast(Date.now(), () => calendars)
  let seen = 0
  try {
    for (let after: string | undefined; ; ) {
      const page = await mesh.tasks({}, PAGE_SIZE, after, signal)
      for (const task of page.items) forecast.add(task)
      seen += page.items.length
      if (signal.aborted) return
      onProgress({ forecast, seen, isWhole: page.after === null })
      if (page.after === null) return
      after = page.after
    }
  } catch (error) {
    if (!signal.aborted) onProgress({ forecast, seen, isWhole: false, error: errorOf(error) })
  }
}

function headline(total: number, most: number, herds: readonly LoadSpike[]): string {
  if (total === 0) return 'Nothing is scheduled for the next 24 hours.'
  const runs = `${pluralize(total, 'run')} ${total === 1 ? 'is' : 'are'} scheduled in the next 24 hours`
  if (herds.length === 0) return `${runs}, at most ${numberText(most)} per minute.`
  const minutes = herds.reduce((sum, { at }) => sum + at.length, 0)
  if (minutes === 1) return `${runs}, ${numberText(most)} of them in one minute.`
  return `${runs}, with ${numberText(minutes)} spikes of up to ${numberText(most)} per minute.`
}

function LoadSpikeCard({
  herd,
  usual,
  again,
}: {
  herd: LoadSpike
  usual: number
  again: () => void
}): JSX.Element {
  const mesh = useMesh()
  const notify = useNotify()
  const may = useHasRole('worker')
  const [found, setFound] = useState<readonly TaskView[] | undefined>()
  const [isBusy, setBusy] = useState(false)
  const { name, at, count, own } = herd
  const spreadMs = suggestedJitterMs(herd, usual)
  const shown = at.slice(0, 3).map(each => clockText(each))
  const when =
    at.length > 3 ? `${shown.join(', ')} and ${pluralize(at.length - 3, 'more minute')}` : joinWithAnd(shown)
  const findTasks = async (): Promise<void> => {
    if (isBusy) return
    setBusy(true)
    try {
      const tasks = await fetchTasksInSpike(mesh, herd)
      if (tasks.length === 0)
        notify(
          'Only recurring tasks can be spread. Schedule these one-off tasks at different times instead.',
          true,
        )
      else setFound(tasks)
    } catch (error) {
      notify(errorOf(error).message, true)
    }
    setBusy(false)
  }
  return (
    <li class="need">
      <OutcomeIcon outcome="late" word="warning:" />
      <div>
        <h3>
          {numberText(count)} runs start at {when}
        </h3>
        <p>
          {own === count ? 'All' : numberText(own)} of these runs use the handler {name}. Spreading them over{' '}
          {formatDuration(spreadMs)} reduces them to {numberText(Math.ceil(own / (spreadMs / MINUTE_MS)))} per
          minute.
        </p>
      </div>
      <div class="do">
        {name !== OTHER_HANDLERS && (
          <a class="button" href={hrefOf('tasks', undefined, { name })}>
            View tasks
          </a>
        )}
        {may && name !== OTHER_HANDLERS && (
          <button type="button" class="main" aria-busy={isBusy} onClick={() => void findTasks()}>
            Add jitter
          </button>
        )}
      </div>
      {found !== undefined && (
        <JitterDialog tasks={found} spreadMs={spreadMs} closed={() => setFound(undefined)} again={again} />
      )}
    </li>
  )
}

function joinWithAnd(texts: readonly string[]): string {
  return texts.length < 2 ? texts.join() : `${texts.slice(0, -1).join(', ')} and ${texts.at(-1)}`
}

async function fetchTasksInSpike(mesh: Mesh, { name, at }: LoadSpike): Promise<readonly TaskView[]> {
  const [minute = 0] = at
  const found: TaskView[] = []
  for (let after: string | undefined; ; ) {
    const page = await mesh.tasks({ name }, PAGE_SIZE, after)
    found.push(...page.items.filter(task => contributesToSpike(task, minute, calendars)))
    if (page.after === null) return found
    after = page.after
  }
}

function JitterDialog({
  tasks,
  spreadMs,
  closed,
  again,
}: {
  tasks: readonly TaskView[]
  spreadMs: number
  closed: () => void
  again: () => void
}): JSX.Element {
  const { calls } = useMesh()
  const notify = useNotify()
  const [isBusy, setBusy] = useState(false)
  const jitter = formatExactDuration(spreadMs)
  const definedInCode = tasks.filter(isDefinedInCode).length
  const spread = async (): Promise<void> => {
    if (isBusy) return
    setBusy(true)
    const { done, refused, why } = await callEach(
      tasks.map(({ id }) => id),
      id => calls.update(id, { jitter }),
    )
    const text = `${pluralize(done, 'task')} spread over ${formatDuration(spreadMs)}`
    notify(refused === 0 ? text : `${text}, ${numberText(refused)} failed: ${why}`, refused > 0)
    closed()
    again()
  }
  return (
    <Dialog
      title={`Spread ${pluralize(tasks.length, 'task')} over ${formatDuration(spreadMs)}?`}
      closed={closed}
    >
      <p>Each task gets its own fixed delay of up to {formatDuration(spreadMs)}.</p>
      {definedInCode > 0 && (
        <>
          <p>
            {definedInCode === tasks.length
              ? 'These tasks are defined in code'
              : `Your code defines ${numberText(definedInCode)} of these tasks`}
            , so the next application start reverts this change. To make the change permanent, add this
            option:
          </p>
          <pre>{`jitter: '${jitter}'`}</pre>
        </>
      )}
      <div class="acts">
        <button type="button" class="main" aria-busy={isBusy} onClick={() => void spread()}>
          Add jitter
        </button>
        <button type="button" onClick={closed}>
          Close
        </button>
      </div>
    </Dialog>
  )
}

function HandlerTotals({ forecast }: { forecast: Forecast }): JSX.Element | null {
  const names = forecast.names()
  if (names.length === 0) return null
  return (
    <section aria-labelledby="names">
      <h2 id="names">
        By handler{' '}
        <span>{names.length > HANDLERS_SHOWN ? `top ${HANDLERS_SHOWN} of ${names.length}` : ''}</span>
      </h2>
      <ul class="card list">
        {names.slice(0, HANDLERS_SHOWN).map(({ name, total, most }) => (
          <li key={name}>
            {name === OTHER_HANDLERS ? name : <a href={hrefOf('tasks', undefined, { name })}>{name}</a>}
            <span>
              {pluralize(total, 'run')}, at most {numberText(most)} per minute
            </span>
          </li>
        ))}
      </ul>
    </section>
  )
}

/**
 * The Forecast view: the load of the next 24 hours, its spikes ("herds"), and an action that spreads them with jitter.
 */

import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { CarillonError } from '../src/errors.ts'
import {
  Forecast,
  type Herd,
  isInHerd,
  MINUTES,
  OTHERS,
  spreadFor,
} from '../src/model/task/schedule/forecast.ts'
import type { TaskView } from '../src/model/task/views.ts'
import { calendars } from './calendars.ts'
import { Chart } from './chart.tsx'
import { Dialog } from './dialog.tsx'
import { knownOptions } from './draft.ts'
import { Mark } from './marks.tsx'
import { errorOf, type Mesh, useAnswered, useMesh, useSilence } from './mesh.ts'
import { isOfProgram } from './origin.tsx'
import { Trouble, useSay } from './parts.tsx'
import { hrefOf } from './place.ts'
import { useMay } from './role.tsx'
import { clockText, counted, exactLength, lengthText, numberText } from './words.ts'

const PAGE = 1000
const ERROR_AGAIN_MS = 5000
const MINUTE_MS = 60_000
const HERDS_SHOWN = 6
const NAMES_SHOWN = 12

interface Reading {
  readonly forecast: Forecast
  readonly seen: number
  readonly isWhole: boolean
  readonly error?: CarillonError | undefined
}

export function NextDay(): JSX.Element {
  const mesh = useMesh()
  const [version, setVersion] = useState(0)
  const [own, setReading] = useState<Reading | undefined>()
  const again = (): void => setVersion(count => count + 1)
  useEffect(() => {
    const ended = new AbortController()
    let timer: ReturnType<typeof setTimeout> | undefined
    void read(mesh, ended.signal, next => {
      if (next.isWhole) mesh.keep('forecast', next)
      if (next.error !== undefined) timer = setTimeout(again, ERROR_AGAIN_MS)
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
  useAnswered(own?.error)
  useSilence()
  const known = mesh.recall<Reading>('forecast')
  const reading = own?.isWhole === true || known === undefined ? own : { ...known.value, error: own?.error }
  if (reading === undefined || !reading.isWhole)
    return (
      <main>
        <h1>The next 24 hours</h1>
        <Trouble error={reading?.error} again={again} />
        {reading?.error === undefined && (
          <p class="soft nothing" role="status">
            Loading schedules: {counted(reading?.seen ?? 0, 'task')} so far…
          </p>
        )}
      </main>
    )
  const { forecast, seen } = reading
  const { counts, from, total, usual } = forecast
  const herds = forecast.herds()
  const most = Math.max(...counts)
  const isMarked = new Set(herds.flatMap(({ at }) => at))
  const at = Array.from({ length: MINUTES }, (_, i) => from + i * MINUTE_MS)
  return (
    <main class="history">
      <Trouble error={reading.error} at={known?.at} again={again} />
      <header class="top">
        <h1>{headline(total, most, herds)}</h1>
        <p class="soft">
          Based on the schedules of {counted(seen, 'task')} at {clockText(from)}.{' '}
          {total > 0 && `The median is ${counted(usual, 'run')} per minute. `}Retries, manual runs and tasks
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
            {herds.slice(0, HERDS_SHOWN).map(herd => (
              <HerdCard key={herd.key} herd={herd} usual={usual} again={again} />
            ))}
          </ul>
        </section>
      )}
      <Names forecast={forecast} />
      <p>
        <button type="button" onClick={again}>
          Refresh
        </button>
      </p>
    </main>
  )
}

async function read(mesh: Mesh, signal: AbortSignal, told: (reading: Reading) => void): Promise<void> {
  const forecast = new Forecast(Date.now(), () => calendars)
  let seen = 0
  try {
    for (let after: string | undefined; ; ) {
      const page = await mesh.tasks({}, PAGE, after, signal)
      for (const task of page.items) forecast.add(task)
      seen += page.items.length
      if (signal.aborted) return
      told({ forecast, seen, isWhole: page.after === null })
      if (page.after === null) return
      after = page.after
    }
  } catch (error) {
    if (!signal.aborted) told({ forecast, seen, isWhole: false, error: errorOf(error) })
  }
}

function headline(total: number, most: number, herds: readonly Herd[]): string {
  if (total === 0) return 'Nothing is scheduled for the next 24 hours.'
  const runs = `${counted(total, 'run')} ${total === 1 ? 'is' : 'are'} scheduled in the next 24 hours`
  if (herds.length === 0) return `${runs}, at most ${numberText(most)} per minute.`
  const minutes = herds.reduce((sum, { at }) => sum + at.length, 0)
  if (minutes === 1) return `${runs}, ${numberText(most)} of them in one minute.`
  return `${runs}, with ${numberText(minutes)} spikes of up to ${numberText(most)} per minute.`
}

function HerdCard({ herd, usual, again }: { herd: Herd; usual: number; again: () => void }): JSX.Element {
  const mesh = useMesh()
  const say = useSay()
  const may = useMay('worker')
  const [found, setFound] = useState<readonly TaskView[] | undefined>()
  const [isBusy, setBusy] = useState(false)
  const { name, at, count, own } = herd
  const spreadMs = spreadFor(herd, usual)
  const shown = at.slice(0, 3).map(each => clockText(each))
  const when =
    at.length > 3 ? `${shown.join(', ')} and ${counted(at.length - 3, 'more minute')}` : listed(shown)
  const look = async (): Promise<void> => {
    if (isBusy) return
    setBusy(true)
    try {
      const tasks = await tasksIn(mesh, herd)
      if (tasks.length === 0)
        say(
          'Only recurring tasks can be spread. Schedule these one-off tasks at different times instead.',
          true,
        )
      else setFound(tasks)
    } catch (error) {
      say(errorOf(error).message, true)
    }
    setBusy(false)
  }
  return (
    <li class="need">
      <Mark outcome="late" word="warning:" />
      <div>
        <h3>
          {numberText(count)} runs start at {when}
        </h3>
        <p>
          {own === count ? 'All' : numberText(own)} of these runs use the handler {name}. Spreading them over{' '}
          {lengthText(spreadMs)} reduces them to {numberText(Math.ceil(own / (spreadMs / MINUTE_MS)))} per
          minute.
        </p>
      </div>
      <div class="do">
        {name !== OTHERS && (
          <a class="button" href={hrefOf('tasks', undefined, { name })}>
            View tasks
          </a>
        )}
        {may && name !== OTHERS && (
          <button type="button" class="main" aria-busy={isBusy} onClick={() => void look()}>
            Add jitter
          </button>
        )}
      </div>
      {found !== undefined && (
        <Spread tasks={found} spreadMs={spreadMs} closed={() => setFound(undefined)} again={again} />
      )}
    </li>
  )
}

function listed(texts: readonly string[]): string {
  return texts.length < 2 ? texts.join() : `${texts.slice(0, -1).join(', ')} and ${texts.at(-1)}`
}

async function tasksIn(mesh: Mesh, { name, at }: Herd): Promise<readonly TaskView[]> {
  const [minute = 0] = at
  const found: TaskView[] = []
  for (let after: string | undefined; ; ) {
    const page = await mesh.tasks({ name }, PAGE, after)
    found.push(...page.items.filter(task => isInHerd(task, minute, calendars)))
    if (page.after === null) return found
    after = page.after
  }
}

function Spread({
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
  const say = useSay()
  const [isBusy, setBusy] = useState(false)
  const jitter = exactLength(spreadMs)
  const ofProgram = tasks.filter(isOfProgram).length
  const spread = async (): Promise<void> => {
    if (isBusy) return
    setBusy(true)
    try {
      const answers = await calls.scheduleEach(tasks.map(task => ({ ...knownOptions(task), jitter })))
      const refused = answers.flatMap(answer => ('error' in answer ? [answer.error.message] : []))
      const done = `${counted(answers.length - refused.length, 'task')} spread over ${lengthText(spreadMs)}`
      say(
        refused.length === 0 ? done : `${done}, ${numberText(refused.length)} failed: ${refused[0]}`,
        refused.length > 0,
      )
      closed()
      again()
    } catch (error) {
      say(errorOf(error).message, true)
      setBusy(false)
    }
  }
  return (
    <Dialog title={`Spread ${counted(tasks.length, 'task')} over ${lengthText(spreadMs)}?`} closed={closed}>
      <p>Each task gets its own fixed delay of up to {lengthText(spreadMs)}.</p>
      {ofProgram > 0 && (
        <>
          <p>
            {ofProgram === tasks.length
              ? 'These tasks are defined in code'
              : `Your code defines ${numberText(ofProgram)} of these tasks`}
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

function Names({ forecast }: { forecast: Forecast }): JSX.Element | null {
  const names = forecast.names()
  if (names.length === 0) return null
  return (
    <section aria-labelledby="names">
      <h2 id="names">
        By handler <span>{names.length > NAMES_SHOWN ? `top ${NAMES_SHOWN} of ${names.length}` : ''}</span>
      </h2>
      <ul class="card list">
        {names.slice(0, NAMES_SHOWN).map(({ name, total, most }) => (
          <li key={name}>
            {name === OTHERS ? name : <a href={hrefOf('tasks', undefined, { name })}>{name}</a>}
            <span>
              {counted(total, 'run')}, at most {numberText(most)} per minute
            </span>
          </li>
        ))}
      </ul>
    </section>
  )
}

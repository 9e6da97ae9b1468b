/** The child tasks of one `run.all()` call, on their parent's time axis. Each child costs a request, so they are paged. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { isCarillonError } from '../../src/errors.ts'
import { childIdOf } from '../../src/model/task/ids/ids.ts'
import type { RunView } from '../../src/model/task/views.ts'
import { useLoaded, useMesh } from '../data/mesh.ts'
import { formatDuration, numberText, resultText } from '../parts/format.ts'
import { OutcomeIcon } from '../parts/marks.tsx'
import { outcomeOf } from '../parts/outcomes.ts'
import { ErrorBanner } from '../parts/parts.tsx'
import type { Span } from '../parts/span.ts'
import { hrefOf } from '../route.ts'
import { TimeLane } from './time-lane.tsx'

const PAGE_SIZE = 10

export type ChildGroup = NonNullable<RunView['children']>[number]

export function ChildRuns({ groups, axis }: { groups: readonly ChildGroup[]; axis: Span }): JSX.Element {
  const { calls } = useMesh()
  const [first, setFirst] = useState(1)
  const count = groups.reduce((sum, group) => sum + group.count, 0)
  const numbers = Array.from({ length: Math.min(PAGE_SIZE, count - first + 1) }, (_, i) => first + i)
  const ids = numbers.map(number => idOfChild(groups, number))
  const { value, at, error, again } = useLoaded(
    `children ${ids[0]} ${ids.length}`,
    signal =>
      Promise.all(
        ids.map(id =>
          calls.runs(id, { limit: 1, signal }).catch((cause: unknown) => {
            if (isCarillonError(cause, 'NOT_FOUND')) return null
            throw cause
          }),
        ),
      ),
    15_000,
    event => 'task' in event && ids.includes(event.task),
  )
  return (
    <>
      <ErrorBanner error={error} at={at} again={again} />
      <ol class="steps children">
        {numbers.map((number, i) => (
          <Child key={number} id={ids[i] as string} number={number} runs={value?.[i]} axis={axis} />
        ))}
        {count > PAGE_SIZE && (
          <li>
            {first > 1 && (
              <button type="button" onClick={() => setFirst(first - PAGE_SIZE)}>
                Previous children
              </button>
            )}
            {first + PAGE_SIZE <= count && (
              <button type="button" onClick={() => setFirst(first + PAGE_SIZE)}>
                Next children
              </button>
            )}
            <span class="soft">
              {first} to {numbers.at(-1)} of {numberText(count)}
            </span>
          </li>
        )}
      </ol>
    </>
  )
}

/** `number` counts the children of all groups, from 1. */
function idOfChild(groups: readonly ChildGroup[], number: number): string {
  let n = number
  for (const { idPrefix, count, slot } of groups) {
    if (n <= count) return childIdOf(idPrefix, n, slot)
    n -= count
  }
  return ''
}

interface ChildProps {
  id: string
  number: number
  /** Undefined while loading, and null if the task is not found. */
  runs: readonly RunView[] | null | undefined
  axis: Span
}

function Child({ id, number, runs, axis }: ChildProps): JSX.Element {
  const run = runs?.[0]
  const link = (
    <a href={hrefOf('tasks', id)}>
      {run?.name ?? 'child'} {number}
    </a>
  )
  if (run === undefined)
    return (
      <li class="step">
        <OutcomeIcon outcome="next" word="" />
        <span>
          {link}{' '}
          <span class="soft">
            {runs === undefined ? 'loading…' : runs === null ? 'not retained' : 'not started'}
          </span>
        </span>
      </li>
    )
  const { state, scheduledAt, startedAt, endedAt } = run
  const outcome = state === 'completed' ? 'ok' : outcomeOf(run)
  const to = endedAt ?? axis.to
  const busy =
    startedAt !== null && (endedAt !== null || state === 'running') ? [{ from: startedAt, to }] : []
  return (
    <li class="step">
      <OutcomeIcon outcome={outcome} word="" />
      <span>
        {link}{' '}
        <span class="soft">
          {state}
          {startedAt !== null && endedAt !== null && `, took ${formatDuration(endedAt - startedAt)}`}
        </span>
        <code>{resultText(run)}</code>
      </span>
      <TimeLane axis={axis} outcome={outcome} busy={busy} idle={[{ from: scheduledAt, to }]} />
    </li>
  )
}

/** Lists the workflow steps of a run. Repeated steps share one row, which can be expanded. */

import type { JSX } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import type { StepView } from '../src/model/task/views.ts'
import { dateText, formatDuration, pluralize, shortJson, timeWithSecondsText } from './format.ts'
import { OutcomeIcon } from './marks.tsx'
import { groupSteps, type StepGroup } from './step-groups.ts'

const ROWS_PER_PAGE = 50

export function Steps({ steps, now }: { steps: readonly StepView[]; now: number }): JSX.Element {
  return <Rows groups={useMemo(() => groupSteps(steps), [steps])} now={now} />
}

function Rows({ groups, now }: { groups: readonly StepGroup[]; now: number }): JSX.Element {
  const [shown, setShown] = useState(ROWS_PER_PAGE)
  return (
    <ol class="steps">
      {groups.length > shown && (
        <li>
          <button type="button" onClick={() => setShown(shown + ROWS_PER_PAGE)}>
            Show earlier steps
          </button>
        </li>
      )}
      {groups.slice(-shown).map(group => {
        const [first] = group.steps
        const key = `${first.kind} ${first.name} ${first.endedAt}`
        return group.steps.length === 1 ? (
          <Step key={key} step={first} now={now} />
        ) : (
          <RepeatedStep key={key} group={group} now={now} />
        )
      })}
    </ol>
  )
}

function RepeatedStep({ group: { name, steps }, now }: { group: StepGroup; now: number }): JSX.Element {
  const [isOpen, setOpen] = useState(false)
  const [{ kind, state }] = steps
  const totalMs = steps.reduce((sum, { ms = 0 }) => sum + ms, 0)
  const retried = steps.filter(({ attempt = 1 }) => attempt > 1).length
  return (
    <li>
      <OutcomeIcon outcome={state === 'completed' ? 'ok' : 'waiting'} word={state} />
      <details onToggle={event => setOpen(event.currentTarget.open)}>
        <summary>
          <b>{stepLabel(kind, name)}</b>{' '}
          <span class="soft">
            {pluralize(steps.length, 'time')}
            {totalMs > 0 && `, took ${formatDuration(totalMs)} in total`}
            {retried > 0 && `, ${retried} retried`}
          </span>
        </summary>
        {isOpen && <Rows groups={steps.map(step => ({ name: step.name, steps: [step] }))} now={now} />}
      </details>
    </li>
  )
}

const STEP_KIND_LABELS = {
  step: '',
  sleep: 'sleep',
  wait: 'wait for',
  all: 'wait for child tasks',
  undo: 'undo',
} as const

function Step({ step, now }: { step: StepView; now: number }): JSX.Element {
  const { name, kind, state, endedAt, ms, attempt = 1, result, error, until } = step
  return (
    <li>
      <OutcomeIcon
        outcome={state === 'completed' ? 'ok' : state === 'failed' ? 'failed' : 'waiting'}
        word={state}
      />
      <b>{stepLabel(kind, name)}</b>
      <span class="soft">
        {endedAt !== null && timeWithSecondsText(endedAt)}
        {ms !== undefined && `, took ${formatDuration(ms)}`}
        {attempt > 1 && `, attempt ${attempt}`}
        {step.unasked === true && ', no longer called by the handler'}
        {step.bytes !== undefined && `, ${step.bytes} bytes`}
        {endedAt === null && typeof until === 'number' && `until ${dateText(until, now)}`}
      </span>
      <code>
        {error === undefined ? (result === undefined ? '' : shortJson(result, 120)) : error.message}
      </code>
    </li>
  )
}

function stepLabel(kind: StepView['kind'], name: string): string {
  return kind === 'sleep' || kind === 'all'
    ? STEP_KIND_LABELS[kind]
    : `${STEP_KIND_LABELS[kind]} ${name}`.trim()
}

/** Shows the steps, sleeps and children of a run on a time axis. Repeated steps share one row, which can be expanded. */

import type { ComponentChildren, JSX } from 'preact'
import { useMemo, useState } from 'preact/hooks'
import type { RunView, StepView } from '../../src/model/task/views.ts'
import { dateText, formatDuration, numberText, pluralize, resultText } from '../parts/format.ts'
import { OutcomeIcon } from '../parts/marks.tsx'
import { type ChildGroup, ChildRuns } from './child-runs.tsx'
import { groupSteps, type StepGroup } from './step-groups.ts'
import { isIdle, type StepSpans, stepSpans } from './step-spans.ts'
import { TimeAxis, TimeLane } from './time-lane.tsx'

const ROWS_PER_PAGE = 50
/** With more `run.all()` calls than this, their children load only when the user expands a row. */
const EXPANDED_CHILD_GROUPS_MAX = 3
const OUTCOME_BY_STEP_STATE = {
  completed: 'ok',
  failed: 'failed',
  waiting: 'waiting',
  cancelled: 'none',
} as const

interface Workflow extends StepSpans {
  readonly childrenByStep: ReadonlyMap<string, readonly ChildGroup[]>
  readonly now: number
}

export function Steps({ run, now }: { run: RunView; now: number }): JSX.Element {
  const { steps, groups, childrenByStep } = useMemo(() => {
    const childrenByStep = Map.groupBy(run.children ?? [], ({ step }) => step)
    const listed = new Set(run.steps?.flatMap(({ kind, name }) => (kind === 'all' ? name : [])))
    // A `run.all()` call that made the attempt fail is not listed as a step, but its children show the cause.
    const failed = [...childrenByStep.keys()]
      .filter(name => !listed.has(name))
      .map((name): StepView => ({ name, kind: 'all', state: 'failed', endedAt: null }))
    const steps = [...(run.steps ?? []), ...failed]
    return { steps, groups: groupSteps(steps), childrenByStep }
  }, [run])
  const workflow = { ...stepSpans({ ...run, steps }, now), childrenByStep, now }
  return (
    <div class="workflow">
      <TimeAxis axis={workflow.axis} />
      <Rows groups={groups} workflow={workflow} />
    </div>
  )
}

function Rows({ groups, workflow }: { groups: readonly StepGroup[]; workflow: Workflow }): JSX.Element {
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
        return <Row key={`${first.kind} ${first.name} ${first.endedAt}`} group={group} workflow={workflow} />
      })}
    </ol>
  )
}

function Row({ group: { name, steps }, workflow }: { group: StepGroup; workflow: Workflow }): JSX.Element {
  const { axis, childrenByStep, now } = workflow
  const [first] = steps
  const outcome = OUTCOME_BY_STEP_STATE[first.state]
  const spans = steps.flatMap(step => workflow.spans.get(step) ?? [])
  const [busy, idle] = isIdle(first) ? [[], spans] : [spans, []]
  const cells = (
    <>
      <OutcomeIcon outcome={outcome} word={first.state} />
      <span>
        <b>{stepLabel(first.kind, name)}</b>{' '}
        <span class="soft">{steps.length > 1 ? repeatsText(steps) : stepText(first, now)}</span>
        {steps.length === 1 && <code>{resultText(first)}</code>}
      </span>
      <TimeLane {...{ axis, outcome, busy, idle }} />
    </>
  )
  if (steps.length > 1)
    return (
      <ExpandableRow cells={cells} startsOpen={false}>
        <Rows groups={steps.map(step => ({ name: step.name, steps: [step] }))} workflow={workflow} />
      </ExpandableRow>
    )
  const children = first.kind === 'all' ? childrenByStep.get(name) : undefined
  if (children === undefined) return <li class="step">{cells}</li>
  return (
    <ExpandableRow cells={cells} startsOpen={childrenByStep.size <= EXPANDED_CHILD_GROUPS_MAX}>
      <ChildRuns groups={children} axis={axis} />
    </ExpandableRow>
  )
}

function ExpandableRow(props: {
  cells: JSX.Element
  startsOpen: boolean
  children: ComponentChildren
}): JSX.Element {
  const [isOpen, setOpen] = useState(props.startsOpen)
  return (
    <li>
      <details open={isOpen} onToggle={event => setOpen(event.currentTarget.open)}>
        <summary class="step">{props.cells}</summary>
        {isOpen && props.children}
      </details>
    </li>
  )
}

function repeatsText(steps: readonly StepView[]): string {
  const totalMs = steps.reduce((sum, { ms = 0 }) => sum + ms, 0)
  const retried = steps.filter(({ attempt = 1 }) => attempt > 1).length
  return [
    pluralize(steps.length, 'time'),
    totalMs > 0 && `took ${formatDuration(totalMs)} in total`,
    retried > 0 && `${retried} retried`,
  ]
    .filter(Boolean)
    .join(', ')
}

function stepText({ endedAt, ms, attempt = 1, until, unasked, bytes, tasks }: StepView, now: number): string {
  return [
    endedAt !== null && dateText(endedAt, now),
    typeof until === 'number' && `until ${dateText(until, now)}`,
    tasks !== undefined && `${numberText(tasks.ended)} of ${numberText(tasks.count)} finished`,
    ms !== undefined && `took ${formatDuration(ms)}`,
    attempt > 1 && `attempt ${attempt}`,
    unasked === true && 'no longer called by the handler',
    bytes !== undefined && `${bytes} bytes`,
  ]
    .filter(Boolean)
    .join(', ')
}

const STEP_KIND_LABELS = {
  step: '',
  sleep: 'sleep',
  wait: 'wait for',
  all: 'child tasks',
  undo: 'undo',
} as const

function stepLabel(kind: StepView['kind'], name: string): string {
  const isUnnamed = (kind === 'sleep' || kind === 'all') && name.replace(/#\d+$/, '') === kind
  return `${STEP_KIND_LABELS[kind]} ${isUnnamed ? '' : name}`.trim()
}

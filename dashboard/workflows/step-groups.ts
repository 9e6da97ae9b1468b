/** Groups the repeated steps of a run, such as `send#2`, `page-17` or `rows[17]>send`. */

import type { StepView } from '../../src/model/task/views.ts'

const GROUP_SIZE_MIN = 3
const VARIABLE_PART = /[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|\d+/gi

export interface StepGroup {
  /** The common name, with `*` in place of numbers and UUIDs if the names differ. */
  readonly name: string
  readonly steps: readonly [StepView, ...StepView[]]
}

/** Each group takes the position of its first step. A step that may need attention keeps its own row. */
export function groupSteps(steps: readonly StepView[]): StepGroup[] {
  const groups = Map.groupBy(steps, groupKeyOf)
  return steps.flatMap((step): StepGroup[] => {
    const group = groups.get(groupKeyOf(step)) ?? []
    if (group.length < GROUP_SIZE_MIN) return [{ name: step.name, steps: [step] }]
    if (group[0] !== step) return []
    const name = baseNameOf(step)
    const isSameName = group.every(each => baseNameOf(each) === name)
    return [{ name: isSameName ? name : name.replace(VARIABLE_PART, '*'), steps: [step, ...group.slice(1)] }]
  })
}

function groupKeyOf(step: StepView): string | StepView {
  if (step.state === 'failed' || step.state === 'waiting' || step.unasked === true) return step
  return `${step.kind} ${step.state} ${baseNameOf(step).replace(VARIABLE_PART, '*')}`
}

function baseNameOf({ name }: StepView): string {
  return name.replace(/#\d+$/, '')
}

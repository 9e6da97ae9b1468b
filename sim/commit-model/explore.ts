/** Breadth-first exploration of a finite state machine. The first violation that it finds therefore has a shortest trace. */

export type Step<State> = readonly [action: string, next: State]

export interface Model<State> {
  readonly initial: State
  steps(state: State): Iterable<Step<State>>
  /** States with equal keys are explored once. Keys are compared in full, so no hash collision can hide a state. */
  key(state: State): string
}

/** Predicates that must hold in every reachable state, by name. */
export type Properties<State> = Readonly<Record<string, (state: State) => boolean>>

export interface Exploration {
  readonly states: number
  readonly violation?: { readonly property: string; readonly trace: readonly string[] }
}

interface ActionPath {
  readonly action: string
  readonly before: ActionPath | undefined
}

export function explore<State>(model: Model<State>, properties: Properties<State>): Exploration {
  const checks = Object.entries(properties)
  const seen = new Set([model.key(model.initial)])
  let frontier: Array<readonly [State, ActionPath | undefined]> = [[model.initial, undefined]]
  while (frontier.length > 0) {
    const level = frontier
    frontier = []
    for (const [state, path] of level) {
      for (const [property, holds] of checks)
        if (!holds(state)) return { states: seen.size, violation: { property, trace: traceOf(path) } }
      for (const [action, next] of model.steps(state)) {
        const known = seen.size
        if (seen.add(model.key(next)).size > known) frontier.push([next, { action, before: path }])
      }
    }
  }
  return { states: seen.size }
}

function traceOf(path: ActionPath | undefined): string[] {
  return path === undefined ? [] : [...traceOf(path.before), path.action]
}

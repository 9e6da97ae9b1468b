/**
 * Random scripts for simulated workflows. The script is the task's payload, so every attempt performs the same actions
 * on any node. Every wait ends by a timeout or by a message from the workload.
 */

import type { Random } from '../../../src/ports/random.ts'

export type Action =
  /** Runs a step that throws `fails` times before it succeeds. With `undo`, the step has a compensation. */
  | { readonly do: 'step'; readonly ms: number; readonly fails: number; readonly undo: boolean }
  /** Runs concurrent steps, one per duration. */
  | { readonly do: 'beside'; readonly ms: readonly number[] }
  | { readonly do: 'sleep'; readonly ms: number }
  /** Waits for a message that the workload always sends. */
  | { readonly do: 'wait'; readonly name: string }
  /** Waits with a timeout for a message that may never be sent, and then runs a step. */
  | { readonly do: 'hurry'; readonly name: string; readonly ms: number }
  /** Races a message against a sleep. Each race has its own message name, because a losing wait stays active. */
  | { readonly do: 'race'; readonly ms: number }
  | { readonly do: 'all'; readonly parts: readonly ChildSpec[] }
  /** Throws in all attempts up to number `upTo`. */
  | { readonly do: 'throw'; readonly upTo: number }
  /** Calls `run.restart()`, except in the last round. */
  | { readonly do: 'restart' }
  /** Fails the run permanently, which compensates its steps. */
  | { readonly do: 'fail' }

/** A child task. */
export interface ChildSpec {
  readonly ms: number
  /** Duration of a durable sleep before the child's step. */
  readonly sleepMs: number
  readonly fails: boolean
}

export interface Script {
  readonly actions: readonly Action[]
  /** Number of times that the script runs, with a restart between rounds. */
  readonly rounds: number
  readonly round: number
}

/** A message that the workload sends `afterMs` after the previous one. */
export interface PlannedMessage {
  readonly name: string
  readonly afterMs: number
}

export interface WorkflowPlan {
  readonly script: Script
  readonly messages: readonly PlannedMessage[]
}

/** Name prefix of the messages for `race` actions. */
export const RACE_PREFIX = 'race '
/** Waits up to this long do not suspend the handler. Scripts include both shorter and longer waits. */
const INLINE_WAIT_MS = 1000

export function drawScript(random: Random): WorkflowPlan {
  const below = (bound: number): number => Math.floor(random.float() * bound)
  const pause = (): number => (random.float() < 0.3 ? below(INLINE_WAIT_MS) : INLINE_WAIT_MS + below(6000))
  const rounds = random.float() < 0.25 ? 2 + below(2) : 1
  const isFailing = rounds === 1 && random.float() < 0.2
  const draws: ReadonlyArray<readonly [share: number, draw: () => Action]> = [
    [0.3, () => ({ do: 'step', ms: below(300), fails: random.float() < 0.2 ? 1 : 0, undo: isFailing })],
    [0.4, () => ({ do: 'beside', ms: [below(200), below(400), below(900)] })],
    [0.52, () => ({ do: 'sleep', ms: pause() })],
    [0.68, () => ({ do: 'wait', name: 'news' })],
    [0.76, () => ({ do: 'hurry', name: 'maybe', ms: pause() })],
    [0.83, () => ({ do: 'race', ms: pause() })],
    [0.93, () => ({ do: 'all', parts: Array.from({ length: 1 + below(4) }, () => drawPart()) })],
    [1, () => ({ do: 'throw', upTo: 1 + below(2) })],
  ]
  const drawPart = (): ChildSpec => ({
    ms: below(400),
    sleepMs: random.float() < 0.3 ? pause() : 0,
    fails: random.float() < 0.1,
  })
  const actions = Array.from({ length: 2 + below(6) }, (): Action => {
    const roll = random.float()
    const [, draw] = draws.find(([share]) => roll < share) as (typeof draws)[number]
    return draw()
  })
  if (rounds > 1) actions.push({ do: 'restart' })
  if (isFailing) actions.push({ do: 'fail' })
  const needed = actions.filter(action => action.do === 'wait').length * rounds
  const possible = actions.flatMap((action, at) =>
    action.do === 'hurry' ? [action.name] : action.do === 'race' ? [`${RACE_PREFIX}${at}`] : [],
  )
  const names: string[] = [...Array(needed).fill('news'), ...possible.filter(() => random.float() < 0.6)]
  const messages = names
    .map(name => ({ name, at: random.float() }))
    .sort((a, b) => a.at - b.at)
    .map(({ name }) => ({ name, afterMs: below(4000) }))
  return { script: { actions, rounds, round: 1 }, messages }
}

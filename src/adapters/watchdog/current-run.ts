/**
 * Tracks which handler the executing code belongs to.
 *
 * From Node.js 24 on, an AsyncLocalStorage does this cheaply. In earlier versions it would slow down every promise of the
 * application. There, a function that is named after the handler awaits the handler, and so appears in async stack traces.
 */

import { AsyncLocalStorage, executionAsyncId, executionAsyncResource } from 'node:async_hooks'
import { isPromise } from 'node:util/types'
import { usesAsyncHooks } from '../system/async-context.ts'
import type { CallStack } from '../system/call-stack.ts'
import { enableCheckpoints, renewCheckpoints } from './promise-checkpoints.ts'

export interface TrackedRun {
  readonly id: string
  readonly name: string
  readonly message: { readonly handle: number }
}

/** Identifies a run without retaining its payload, because a timer or socket can hold a context indefinitely. */
interface RunTag {
  readonly name: string
  readonly handle?: number
  /** The async scope in which the handler was called. */
  readonly asyncId?: number
}

type Awaiter = (result: Promise<unknown>) => Promise<unknown>

const FRAME_PREFIX = 'carillon:'

/** Lists the active runs of each watched node or client in this thread. */
export const runSources: Set<() => Iterable<TrackedRun>> = new Set()

const storage = new AsyncLocalStorage<RunTag>()
const awaiters = new Map<string, Awaiter>()
let starting: RunTag | undefined

/** Calls `act`, and attributes its synchronous and asynchronous work to the run. */
export function trackRun({ name, message }: TrackedRun, act: () => unknown): unknown {
  if (runSources.size === 0) return act()
  const tag = { name, handle: message.handle, asyncId: executionAsyncId() }
  if (!usesAsyncHooks) {
    // `run()` costs twice as much. The enclosing `inEmptyContext()` or promise callback restores the context.
    storage.enterWith(tag)
    enableCheckpoints()
    return act()
  }
  starting = tag
  try {
    const result = act()
    return result instanceof Promise ? awaiterOf(name)(result) : result
  } finally {
    starting = undefined
  }
}

function awaiterOf(name: string): Awaiter {
  const known = awaiters.get(name)
  if (known !== undefined) return known
  const key = FRAME_PREFIX + name
  const awaiter = { [key]: async (result: Promise<unknown>) => await result }[key] as Awaiter
  awaiters.set(name, awaiter)
  return awaiter
}

/** Keeps the promise checkpoints enabled only while runs are active. */
export function updateCheckpoints(): void {
  if (!usesAsyncHooks) renewCheckpoints([...runSources].some(runs => !runs()[Symbol.iterator]().next().done))
}

export function activeRuns(): TrackedRun[] {
  return [...runSources].flatMap(source => [...source()])
}

/** Returns the active runs that the executing code may belong to, which all have one handler. Undefined means unknown. */
export function currentRuns(stack: CallStack): TrackedRun[] | undefined {
  const runs = activeRuns()
  const tag = usesAsyncHooks ? (starting ?? tagOnStack(stack)) : storage.getStore()
  if (tag === undefined) return usesAsyncHooks && runs.length > 0 ? undefined : []
  const tagged = runs.filter(
    ({ name, message: { handle } }) => name === tag.name && handle === (tag.handle ?? handle),
  )
  return tagged.length > 0 && !usesAsyncHooks && isInCallback(tag) ? undefined : tagged
}

/** A timer or connection keeps the context of the run that created it, even when it works for other code. */
function isInCallback({ asyncId }: RunTag): boolean {
  const current = executionAsyncId()
  // Promise callbacks have the id 0, unless the application enables async hooks.
  return current !== 0 && current !== asyncId && !isPromise(executionAsyncResource())
}

function tagOnStack(stack: CallStack): RunTag | undefined {
  const name = stack.map(frame => frame.getFunctionName()).find(each => each?.startsWith(FRAME_PREFIX))
  return name ? { name: name.slice(FRAME_PREFIX.length) } : undefined
}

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
  readonly handler: { readonly executor: { readonly source?: string } }
}

/** Identifies a run without retaining its payload, because a timer or socket can hold a context indefinitely. */
export interface RunTag {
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

export function currentTag(): RunTag | undefined {
  return storage.getStore()
}

/** Gives the rest of the executing callback an equal tag with its own identity, and returns that tag. */
export function forkTag(): RunTag | undefined {
  const tag = storage.getStore()
  if (tag !== undefined) storage.enterWith({ ...tag })
  return storage.getStore()
}

/** Returns the active runs whose context the executing code has, which all have one handler. Undefined means unknown. */
export function currentRuns(stack: CallStack): TrackedRun[] | undefined {
  const runs = activeRuns()
  const tag = usesAsyncHooks ? (starting ?? tagOnStack(stack)) : storage.getStore()
  if (tag === undefined) return usesAsyncHooks && runs.length > 0 ? undefined : []
  return runs.filter(
    ({ name, message: { handle } }) => name === tag.name && handle === (tag.handle ?? handle),
  )
}

/** A timer or connection keeps the context of the run that created it, even when it works for other code. */
export function isInCallback(): boolean {
  if (usesAsyncHooks) return false
  const current = executionAsyncId()
  // Promise callbacks have the id 0, unless the application enables async hooks.
  return current !== 0 && current !== storage.getStore()?.asyncId && !isPromise(executionAsyncResource())
}

function tagOnStack(stack: CallStack): RunTag | undefined {
  const name = stack.map(frame => frame.getFunctionName()).find(each => each?.startsWith(FRAME_PREFIX))
  return name ? { name: name.slice(FRAME_PREFIX.length) } : undefined
}

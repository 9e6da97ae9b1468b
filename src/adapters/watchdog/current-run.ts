/**
 * Tracks which handler the executing code belongs to.
 *
 * From Node.js 24 on, an AsyncLocalStorage does this cheaply. In earlier versions it would slow down every promise of the
 * application. There, a function that is named after the handler awaits the handler, and so appears in async stack traces.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import { usesAsyncHooks } from '../system/async-context.ts'
import type { CallStack } from '../system/call-stack.ts'

export interface TrackedRun {
  readonly id: string
  readonly name: string
  readonly message: { readonly handle: number }
}

/** Identifies a run without retaining its payload, because a timer or socket can hold a context indefinitely. */
interface RunTag {
  readonly name: string
  readonly handle?: number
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
  const tag = { name, handle: message.handle }
  if (!usesAsyncHooks) {
    // `run()` costs twice as much. The enclosing `inEmptyContext()` or promise callback restores the context.
    storage.enterWith(tag)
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

export function activeRuns(): TrackedRun[] {
  return [...runSources].flatMap(source => [...source()])
}

/** Returns the active runs that the executing code may belong to, which all have one handler. Undefined means unknown. */
export function currentRuns(stack: CallStack): TrackedRun[] | undefined {
  const runs = activeRuns()
  const tag = usesAsyncHooks ? (starting ?? tagOnStack(stack)) : storage.getStore()
  if (tag === undefined) return usesAsyncHooks && runs.length > 0 ? undefined : []
  return runs.filter(
    ({ name, message: { handle } }) => name === tag.name && handle === (tag.handle ?? handle),
  )
}

function tagOnStack(stack: CallStack): RunTag | undefined {
  const name = stack.map(frame => frame.getFunctionName()).find(each => each?.startsWith(FRAME_PREFIX))
  return name ? { name: name.slice(FRAME_PREFIX.length) } : undefined
}

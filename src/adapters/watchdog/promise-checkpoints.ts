/**
 * Gives a pending interrupt a place to arrive at the end of a promise callback.
 *
 * V8 delivers an interrupt on entry to a function. If a handler returns or awaits directly after a long native call, the
 * next function may belong to any other code. A promise hook is entered first, while the handler's context still applies.
 *
 * V8 calls the hooks only for an `await` that executed while they were installed, so they are installed before a handler
 * starts. Each call costs time, so the hooks remove themselves when their budget is spent, and when no run is active.
 * The `init` and `settled` hooks would also reveal the line, but they execute on the application's stack, where an
 * overflow becomes an uncaught exception.
 */

import { executionAsyncResource } from 'node:async_hooks'
import { isPromise } from 'node:util/types'

/** The number of hook calls between two pings of the watchdog. They take about 1 ms. */
const BUDGET = 50_000

let remaining = BUDGET
let removeHooks: (() => void) | undefined
let observer: (() => void) | undefined

export function enableCheckpoints(): void {
  if (removeHooks !== undefined || remaining <= 0) return
  const { promiseHooks } = process.getBuiltinModule('node:v8')
  // The `before` hook receives an interrupt that earlier code has left pending.
  removeHooks = promiseHooks.createHook({ before: beforeCallback, after: carillonCheckpoint }) as () => void
}

/** Renews the budget, and keeps the hooks only if they are needed. */
export function renewCheckpoints(isNeeded: boolean): void {
  remaining = BUDGET
  if (isNeeded) enableCheckpoints()
  else disableCheckpoints()
}

/** Sets the function to call before each promise callback, in its context. Returns false if the hooks are removed. */
export function observePromiseCallbacks(next: (() => void) | undefined): boolean {
  observer = next
  return removeHooks !== undefined
}

export function isCheckpoint(frame: NodeJS.CallSite | undefined): boolean {
  if (frame?.getFunctionName() === carillonCheckpoint.name) return true
  // With async hooks, Node.js calls all hooks from one function. The promise is the resource only after its callback.
  return frame?.getFileName() === 'node:internal/promise_hooks' && isPromise(executionAsyncResource())
}

function beforeCallback(): void {
  observer?.()
  spend()
}

function carillonCheckpoint(): void {
  spend()
}

function spend(): void {
  if (--remaining <= 0) disableCheckpoints()
}

function disableCheckpoints(): void {
  removeHooks?.()
  removeHooks = undefined
}

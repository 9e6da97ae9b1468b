/**
 * Gives a pending interrupt a place to arrive at the end of a promise callback.
 *
 * V8 delivers an interrupt on entry to a function. If a handler returns or awaits directly after a long native call, the
 * next function may belong to any other code. A promise hook is entered first, while the handler's context still applies.
 *
 * The first hook permanently disables some of V8's promise optimizations, so hooks are allowed only after the watchdog
 * has missed the cause of a block. Each call costs time too, so the hooks remove themselves when their budget is spent.
 * The `init` and `settled` hooks would also reveal the line, but they execute on the application's stack, where an
 * overflow becomes an uncaught exception.
 */

/** The number of hook calls between two pings of the watchdog. */
const BUDGET = 4000

let isAllowed = false
let remaining = BUDGET
let removeHooks: (() => void) | undefined

export function allowCheckpoints(): void {
  isAllowed = true
}

export function enableCheckpoints(): void {
  if (!isAllowed || removeHooks !== undefined || remaining <= 0) return
  const { promiseHooks } = process.getBuiltinModule('node:v8')
  // The `before` hook receives an interrupt that earlier code has left pending.
  removeHooks = promiseHooks.createHook({ before: spend, after: carillonCheckpoint }) as () => void
}

/** Renews the budget, and keeps the hooks only if they are needed. */
export function renewCheckpoints(isNeeded: boolean): void {
  remaining = BUDGET
  if (isNeeded) enableCheckpoints()
  else disableCheckpoints()
}

export function isCheckpoint(frame: NodeJS.CallSite | undefined): boolean {
  return frame?.getFunctionName() === carillonCheckpoint.name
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

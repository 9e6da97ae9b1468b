/**
 * Reads the call stack of a handler, including V8's async frames. The stack identifies the parallel branch that makes a call, and the
 * functions that contain the call, however the handler is wrapped.
 */

export type CallStack = readonly NodeJS.CallSite[]

const FRAMES_MAX = 40

let isInvoking = false

/** Calls a handler. Captured stacks end at this frame. */
export function invokeHandler<T>(handler: (run: T) => unknown, run: T): unknown {
  isInvoking = true
  try {
    return handler(run)
  } finally {
    isInvoking = false
  }
}

/** Calls back with the outcome of a handler. Unlike `then`, this leaves a frame in the stacks of the code that the handler awaits. */
export async function awaitHandler(
  outcome: unknown,
  returned: (value: unknown) => void,
  failed: (error: unknown) => void,
): Promise<void> {
  let value: unknown
  try {
    value = await outcome
  } catch (error) {
    return failed(error)
  }
  returned(value)
}

/** True until the current handler reaches its first `await`. */
export function isHandlerStarting(): boolean {
  return isInvoking
}

export function captureStack(): CallStack {
  const { prepareStackTrace, stackTraceLimit } = Error
  const holder: { stack?: unknown } = {}
  let frames: CallStack
  try {
    // Reflect.set does not throw if the intrinsics are frozen.
    Reflect.set(Error, 'prepareStackTrace', (_: Error, frames: CallStack) => frames)
    Reflect.set(Error, 'stackTraceLimit', FRAMES_MAX)
    Error.captureStackTrace(holder)
    frames = Array.isArray(holder.stack) ? holder.stack : []
  } finally {
    // The capture throws if the stack is nearly full.
    Reflect.set(Error, 'prepareStackTrace', prepareStackTrace)
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  }
  if (!isInvoking) return frames
  const file = frames[0]?.getFileName()
  const end = frames.findIndex(
    each => each.getFunctionName() === invokeHandler.name && each.getFileName() === file,
  )
  return end < 0 ? frames : frames.slice(0, end)
}

/** The caller's index in each enclosing `Promise.all`, `allSettled` or `any`. Empty if there is none, or before the branch's first `await`. */
export function branchOf(stack: CallStack): string {
  return stack.flatMap(frame => frame.getPromiseIndex() ?? []).join('.')
}

/** Returns true if an unbroken chain of awaits leads from the handler to the caller. Limiters and callbacks break the chain. */
export function isAwaitedByHandler(stack: CallStack): boolean {
  return stack.some(frame => frame.isAsync() && frame.getFunctionName() === awaitHandler.name)
}

/** The positions of the calls from the innermost `Promise.all` branch to the caller, innermost first. */
export function placeOf(stack: CallStack): string {
  const end = stack.findIndex(frame => frame.getPromiseIndex() !== null)
  return (end < 0 ? stack : stack.slice(0, end))
    .filter(frame => frame.getFileName()?.startsWith('node:') === false)
    .map(frame => `${frame.getLineNumber()}:${frame.getColumnNumber()} `)
    .join('')
}

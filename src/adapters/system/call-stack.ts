/**
 * Reads the call stack of a handler, including V8's async frames. The stack identifies the parallel branch that makes a call, and the
 * functions that contain the call, however the handler is wrapped.
 *
 * Capturing a stack takes microseconds. Reading a function's source briefly enables the in-process inspector, which opens no port. That is
 * slow, so sources are read on demand and cached. Files would not do: loaders transform them, and a deploy may have replaced them.
 */

import type { Debugger, Session } from 'node:inspector'

export type CallStack = readonly NodeJS.CallSite[]

export interface Caller {
  /** The source of the calling function. */
  readonly source: string
  /** The rest of that source, from the name of the called method on. */
  readonly call: string
}

interface FunctionSource {
  readonly text: string
  /** Offset in its script. */
  readonly start: number
}

const FRAMES_MAX = 40
/** The cache is cleared when it holds this many functions. */
const CACHED_SOURCES_MAX = 2000
const LINE_END = /\r\n|[\n\r\u2028\u2029]/g

const sources = new Map<string, FunctionSource | undefined>()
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

/** The functions on the stack, innermost first. Empty if the inspector is unavailable. */
export function callersOf(stack: CallStack): Caller[] {
  const frames = stack.filter(frame => frame.getScriptHash?.() && !frame.getFileName()?.startsWith('node:'))
  if (sources.size > CACHED_SOURCES_MAX) sources.clear()
  const missing = frames.filter(frame => !sources.has(functionId(frame)))
  if (missing.length > 0) readSources(missing)
  return frames.flatMap(frame => {
    const found = sources.get(functionId(frame))
    return found === undefined
      ? []
      : { source: found.text, call: found.text.slice(frame.getPosition() - found.start) }
  })
}

function functionId(frame: NodeJS.CallSite): string {
  return `${frame.getScriptHash()} ${frame.getEnclosingLineNumber()} ${frame.getEnclosingColumnNumber()}`
}

function readSources(frames: CallStack): void {
  for (const frame of frames) sources.set(functionId(frame), undefined)
  let session: Session | undefined
  try {
    session = new (process.getBuiltinModule('node:inspector').Session)()
    session.connect()
    const scripts = new Map<string, Debugger.ScriptParsedEventDataType>()
    session.on('Debugger.scriptParsed', ({ params }) => scripts.set(params.hash, params))
    sendInspectorCommand(session, 'Debugger.enable', {})
    for (const frame of frames) {
      const script = scripts.get(frame.getScriptHash())
      if (script !== undefined) sources.set(functionId(frame), readSource(session, script, frame))
    }
  } catch {
    // Node was built without the inspector, or its permission model denies access. The sources remain unknown.
  } finally {
    session?.disconnect()
  }
}

/**
 * Reads the source of a stack frame's function through the inspector. V8 reports only where the function starts, so its
 * last possible breakpoint locates the end.
 */
function readSource(
  session: Session,
  { scriptId, startLine, startColumn }: Debugger.ScriptParsedEventDataType,
  frame: NodeJS.CallSite,
): FunctionSource | undefined {
  const locationOf = (line: number | null, column: number | null): Debugger.Location => ({
    scriptId,
    lineNumber: (line ?? 1) - 1,
    columnNumber: (column ?? 1) - 1,
  })
  const last = sendInspectorCommand<Debugger.GetPossibleBreakpointsReturnType>(
    session,
    'Debugger.getPossibleBreakpoints',
    {
      start: locationOf(frame.getLineNumber(), frame.getColumnNumber()),
      restrictToFunction: true,
    },
  )?.locations.at(-1)
  const script = sendInspectorCommand<Debugger.GetScriptSourceReturnType>(
    session,
    'Debugger.getScriptSource',
    {
      scriptId,
    },
  )?.scriptSource
  if (last === undefined || script === undefined) return undefined
  const lineStarts = [
    -startColumn,
    ...Array.from(script.matchAll(LINE_END), end => end.index + end[0].length),
  ]
  const offsetOf = ({ lineNumber, columnNumber = 0 }: Debugger.Location): number =>
    (lineStarts[lineNumber - startLine] ?? 0) + columnNumber
  const start = offsetOf(locationOf(frame.getEnclosingLineNumber(), frame.getEnclosingColumnNumber()))
  const end = last.type === 'return' ? offsetOf(last) : endOfBlock(script, offsetOf(last))
  return { text: script.slice(start, end), start }
}

/**
 * Returns the offset of the brace that closes the block around `from`. This is needed for a function with an endless
 * loop, whose last breakpoint is at a call instead of at the function's end.
 */
function endOfBlock(script: string, from: number): number {
  let depth = 0
  for (const { 0: token, index } of script
    .slice(from)
    .matchAll(/(['"`])(?:(?!\1)[^\\\n]|\\.){0,400}\1|[{}]/g)) {
    if (token === '{') depth++
    else if (token === '}' && depth-- === 0) return from + index
  }
  return from
}

/** Sends an inspector command and returns its result. A session in the same thread responds synchronously. */
function sendInspectorCommand<T>(session: Session, method: string, params: object): T | undefined {
  let response: T | undefined
  session.post(method, params, (error, result) => {
    if (error === null) response = result as T
  })
  return response
}

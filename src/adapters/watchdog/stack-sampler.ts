/**
 * Identifies the code that the watchdog has interrupted. `sample` executes in the middle of that code, so it must change
 * no state that the code can see. It even avoids regular expressions, which would overwrite `RegExp.$1`.
 */

import { basename } from 'node:path'
import { truncateMiddle } from '../../lib/text.ts'
import { type CallStack, captureStack } from '../system/call-stack.ts'
import { currentRuns, isInCallback } from './current-run.ts'
import { type Culprit, INTERRUPT_SCRIPT } from './messages.ts'
import { isCheckpoint } from './promise-checkpoints.ts'
import { TimerOwners } from './timer-owner.ts'

const LOCATION_BYTES_MAX = 200
/** Part of the path of Carillon's own files. In a bundle, they cannot be told from the application's files. */
const OWN_FILES =
  /^(.*)adapters\/watchdog\/stack-sampler\.ts$/.exec(import.meta.url)?.[1] ?? 'node_modules/carillon/'

export class StackSampler {
  readonly timers: TimerOwners = new TimerOwners()
  readonly #sampled = new Map<string, NodeJS.CallSite>()

  /**
   * Native code cannot be interrupted, so a late interrupt arrives on entry to the next JavaScript function. That
   * function is innocent. Its caller made the native call, and without a caller the blocking code has already returned.
   * Only a checkpoint, or the end of a timer in Node.js, still has the context of that code.
   */
  sample(isLate: boolean): Culprit {
    const all = captureStack()
    const stack = all.slice(all.findIndex(each => each.getScriptNameOrSourceURL() === INTERRUPT_SCRIPT) + 1)
    const callers = stack
      .slice(isLate && isAtEntry(stack[0]) ? 1 : 0)
      .filter(each => !each.isAsync() && each.getFileName()?.startsWith('node:') === false)
    if (callers.length === 0 && !isCheckpoint(stack[0]) && !isAfterTimer(stack)) return {}
    const runs = currentRuns(stack)
    const [run] = runs ?? []
    const belongs = run !== undefined && (!isInCallback() || this.timers.belongsTo(run, callers))
    const owner: Culprit = {
      ...(belongs !== false && { handler: run?.name, run: runs?.length === 1 ? run?.id : undefined }),
      ...(typeof belongs === 'number' && { ifAwaited: belongs }),
    }
    const frame = applicationFrame(callers)
    if (frame === undefined) return owner
    const location = locationOf(frame, frame.getFileName() ?? '', frame.getLineNumber())
    this.#sampled.set(location, frame)
    return { ...owner, isApplication: runs?.length === 0, location }
  }

  /** Looks up the sampled locations in source maps, and forgets them. Must not be called in an interrupt. */
  takeOrigins(): Map<string, string> {
    const sampled = [...this.#sampled]
    this.#sampled.clear()
    return new Map(sampled.map(([location, frame]) => [location, originOf(frame) ?? location]))
  }
}

/** Whether Node.js is still in the scope of a timer whose callback has returned. */
function isAfterTimer(stack: CallStack): boolean {
  const isInTimers = stack.some(each => each.getFileName() === 'node:internal/timers')
  return isInTimers && stack.every(each => each.getFileName()?.startsWith('node:')) && isInCallback()
}

function isAtEntry(frame: NodeJS.CallSite | undefined): boolean {
  return frame?.getLineNumber() === frame?.getEnclosingLineNumber()
}

/** Returns the innermost frame outside of Carillon, preferring the application's own files to its dependencies. */
function applicationFrame(stack: CallStack): NodeJS.CallSite | undefined {
  const frames = stack.filter(each => !each.getFileName()?.includes(OWN_FILES))
  return frames.find(each => !each.getFileName()?.includes('node_modules')) ?? frames[0]
}

function originOf(frame: NodeJS.CallSite): string | undefined {
  try {
    const map = process.getBuiltinModule('node:module').findSourceMap(frame.getFileName() ?? '')
    const origin = map?.findEntry((frame.getLineNumber() ?? 1) - 1, (frame.getColumnNumber() ?? 1) - 1)
    if (origin === undefined || !('originalSource' in origin)) return undefined
    return locationOf(frame, origin.originalSource, origin.originalLine + 1)
  } catch {
    // The source map is malformed.
    return undefined
  }
}

function locationOf(frame: NodeJS.CallSite, file: string, line: number | null): string {
  const name = frame.getFunctionName()
  const place = `${basename(file)}:${line}`
  return truncateMiddle(name ? `${name} (${place})` : place, LOCATION_BYTES_MAX)
}

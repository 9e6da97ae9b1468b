/**
 * Makes stack traces deterministic. Errors cross the simulated channels with their stacks, so a simulation would
 * otherwise depend on source paths, line numbers and the calling program. Expected errors (CarillonError and errors of
 * simulated handlers) get no frames. Other stacks omit directories and end at the virtual clock.
 */

import { basename } from 'node:path'

const FRAMES_MAX = 20
/** Stacks are truncated at these frames, which vary with how the virtual clock yields. */
const CLOCK_FRAME_PATTERN = /\/sim\/virtual-clock\.ts$|^node:internal\/process\//
const SIMULATOR_PATH_PATTERN = /(?<!test)[\\/]sim[\\/]/

/** Installs the deterministic stack formatter. Returns a function that restores the original. */
export function installDeterministicStacks(): () => void {
  const { prepareStackTrace, stackTraceLimit } = Error
  Error.stackTraceLimit = FRAMES_MAX
  Error.prepareStackTrace = (error, frames) => {
    const driver = frames.findIndex(frame => CLOCK_FRAME_PATTERN.test(frame.getFileName() ?? ''))
    const isExpected =
      error.name === 'CarillonError' || SIMULATOR_PATH_PATTERN.test(frames[0]?.getFileName() ?? '')
    const own = isExpected ? [] : driver === -1 ? frames : frames.slice(0, driver)
    const lines = own.map(frame => {
      const file = basename(frame.getFileName() ?? 'native')
      return `\n    at ${frame.getFunctionName() ?? 'callback'} (${file}:${frame.getLineNumber()})`
    })
    return `${error}${lines.join('')}`
  }
  return () => {
    Error.prepareStackTrace = prepareStackTrace
    Error.stackTraceLimit = stackTraceLimit
  }
}

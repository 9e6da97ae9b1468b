/** Observes and interrupts the main thread from another thread. */

import { processCpuMs, readTaskStat, type TaskStat } from '../system/cpu-time.ts'
import { INTERRUPT_SCRIPT } from './messages.ts'

export type ThreadUsage = Pick<TaskStat, 'cpuMs' | 'isSleeping'>

/** Without /proc, returns the CPU time of the whole process. */
export function mainThreadUsage(): ThreadUsage {
  return readTaskStat(`self/task/${process.pid}`) ?? { cpuMs: processCpuMs(), isSleeping: false }
}

/**
 * Makes the main thread call the probe's `onInterrupt`, even in an endless loop. The in-process inspector opens no port,
 * and its debugger stays disabled, so the thread is never paused. The session closes without waiting for the response,
 * because Node.js waits for open sessions when the process exits.
 */
export function interruptMainThread(channel: string): void {
  const callee = `process.getBuiltinModule('node:diagnostics_channel').channel(${JSON.stringify(channel)}).onInterrupt`
  try {
    const session = new (process.getBuiltinModule('node:inspector').Session)()
    session.connectToMainThread()
    try {
      session.post('Runtime.evaluate', {
        expression: `${callee}(${process.uptime()})\n//# sourceURL=${INTERRUPT_SCRIPT}`,
      })
    } finally {
      session.disconnect()
    }
  } catch {
    // The inspector is unavailable, so the block is reported without its cause.
  }
}

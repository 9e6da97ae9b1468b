/** Observes and interrupts the main thread from another thread. */

import { readFileSync } from 'node:fs'
import { INTERRUPT_SCRIPT } from './messages.ts'

export interface ThreadUsage {
  readonly cpuMs: number
  /** True if the thread waits in a system call. A thread that waits for a CPU is not sleeping. */
  readonly isSleeping: boolean
}

/** Linux reports CPU time in hundredths of a second. */
const CPU_TICK_MS = 10

/** Without /proc, returns the CPU time of the whole process. */
export function mainThreadUsage(): ThreadUsage {
  try {
    const stat = readFileSync(`/proc/self/task/${process.pid}/stat`, 'utf8')
    const { 0: state, 11: user, 12: system } = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    return { cpuMs: (Number(user) + Number(system)) * CPU_TICK_MS, isSleeping: state === 'S' }
  } catch {
    const { user, system } = process.cpuUsage()
    return { cpuMs: (user + system) / 1000, isSleeping: false }
  }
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

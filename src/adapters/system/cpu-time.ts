/** Reads the CPU time of this process and its threads. */

import { readFileSync } from 'node:fs'

/** Linux reports CPU time in hundredths of a second. */
const CPU_TICK_MS = 10

export interface TaskStat {
  readonly cpuMs: number
  /** The CPU time of the child processes that have ended. */
  readonly childrenCpuMs: number
  /** True if the thread waits in a system call. A thread that waits for a CPU is not sleeping. */
  readonly isSleeping: boolean
}

/** Reads the statistics of a process or thread from its folder in /proc. Returns undefined on other systems. */
export function readTaskStat(folder: string): TaskStat | undefined {
  try {
    const stat = readFileSync(`/proc/${folder}/stat`, 'utf8')
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    const msAt = (at: number): number => (Number(fields[at]) + Number(fields[at + 1])) * CPU_TICK_MS
    return { cpuMs: msAt(11), childrenCpuMs: msAt(13), isSleeping: fields[0] === 'S' }
  } catch {
    return undefined
  }
}

export function processCpuMs(): number {
  return msOf(process.cpuUsage())
}

/** Returns the CPU time of the other threads, including the thread pool. On Linux, it also includes child processes. */
export function cpuMsOutsideThisThread(): number {
  const stat = readTaskStat('thread-self')
  // Node.js has `threadCpuUsage` from version 22.19.
  const ownMs = process.threadCpuUsage === undefined ? (stat?.cpuMs ?? 0) : msOf(process.threadCpuUsage())
  return processCpuMs() - ownMs + (stat?.childrenCpuMs ?? 0)
}

function msOf({ user, system }: NodeJS.CpuUsage): number {
  return (user + system) / 1000
}

import { readFileSync } from 'node:fs'

const TICKS_PER_SECOND = 100

/**
 * Returns the CPU seconds of all child processes that have exited, including the descendants that they waited for.
 * Returns undefined on systems other than Linux.
 */
export function childrenCpuSeconds(): number | undefined {
  if (process.platform !== 'linux') return undefined
  const stat = readFileSync('/proc/self/stat', 'utf8')
  // These fields are cutime and cstime in proc_pid_stat(5). The command name before them can contain spaces.
  const [user, system] = stat
    .slice(stat.lastIndexOf(')') + 2)
    .split(' ')
    .slice(13)
  return (Number(user) + Number(system)) / TICKS_PER_SECOND
}

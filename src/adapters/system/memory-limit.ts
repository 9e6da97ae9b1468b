/**
 * Finds out how much memory the process may use. `process.constrainedMemory()` is only a fallback. It ignores the limits
 * of parent cgroups, such as a task-level limit on ECS, and it mistakes a reservation for a limit.
 */

import { readFileSync } from 'node:fs'
import { totalmem } from 'node:os'

/** Returns the text of a file, or an empty string if the file cannot be read. */
type ReadFile = (path: string) => string

/** Returns the lowest limit of the process's cgroup and its ancestors, or else the memory of the machine. */
export function memoryLimitBytes(read: ReadFile = readOrEmpty): number {
  const limits = cgroupLimits(read)
  if (limits.length === 0) limits.push(process.constrainedMemory?.() || Number.POSITIVE_INFINITY)
  return Math.min(totalmem(), ...limits)
}

/** Returns the limit that `--max-old-space-size` sets for the heap of every thread, or undefined without the flag. */
export function heapFlagBytes(): number | undefined {
  const flags = `${process.env.NODE_OPTIONS} ${process.execArgv.join(' ')}`
  return (
    Number([...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1]) * 2 ** 20 || undefined
  )
}

function cgroupLimits(read: ReadFile): number[] {
  const groups = read('/proc/self/cgroup')
  const version1 = /^\d+:(?:\w+,)*memory(?:,\w+)*:(.*)$/m.exec(groups)?.[1]
  const version2 = /^0::(.*)$/m.exec(groups)?.[1]
  const texts =
    version1 === undefined
      ? directoriesOf('/sys/fs/cgroup', version2).flatMap(path => [
          read(`${path}/memory.max`),
          read(`${path}/memory.high`),
        ])
      : directoriesOf('/sys/fs/cgroup/memory', version1).flatMap(path => [
          read(`${path}/memory.limit_in_bytes`),
          // This figure includes the ancestors that a container cannot see.
          /^hierarchical_memory_limit (\d+)/m.exec(read(`${path}/memory.stat`))?.[1],
        ])
  return texts.map(Number).filter(bytes => bytes > 0)
}

/** Lists the directories from the mount point down to the group. A container often has its own group at the mount point. */
function directoriesOf(mount: string, group: string | undefined): string[] {
  if (group === undefined) return []
  const parts = [mount, ...group.split('/').filter(part => part !== '')]
  return parts.map((_, depth) => parts.slice(0, depth + 1).join('/'))
}

function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'latin1')
  } catch {
    return ''
  }
}

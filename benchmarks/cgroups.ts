/** Creates version 1 control groups, which limit a process as a container would. This needs Linux and write access. */

import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** The accounting period of Docker and Kubernetes. A process that has used its quota waits for the next period. */
const CPU_PERIOD_US = 100_000

let created = 0

/** Creates a child of this process's own cgroup, and returns its directory. */
export function createCgroup(controller: 'cpu' | 'memory'): string {
  const line = new RegExp(`^\\d+:(?:[^:]*,)?${controller}(?:,[^:]*)?:(.*)$`, 'm')
  const own = line.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1]
  if (own === undefined) throw new Error(`This machine has no version 1 cgroup for ${controller}.`)
  const group = join('/sys/fs/cgroup', controller, own, `carillon-bench-${process.pid}-${created++}`)
  mkdirSync(group)
  return group
}

/** A cgroup that limits the total CPU time of all threads of one process. */
export class CpuQuota {
  readonly #group: string

  /** The process has no limit until `set()` is called. */
  constructor(pid: number) {
    try {
      this.#group = createCgroup('cpu')
    } catch (cause) {
      throw new Error('A CPU quota needs a writable version 1 cgroup.', { cause })
    }
    this.#write('cpu.cfs_period_us', CPU_PERIOD_US)
    this.#write('cgroup.procs', pid)
  }

  set(cores: number): void {
    this.#write('cpu.cfs_quota_us', Math.round(cores * CPU_PERIOD_US))
  }

  /** Removes the cgroup. If the process still runs, it returns to the parent cgroup. */
  remove(): void {
    const pid = readFileSync(join(this.#group, 'cgroup.procs'), 'utf8').trim()
    if (pid !== '') writeFileSync(join(this.#group, '../cgroup.procs'), pid)
    rmdirSync(this.#group)
  }

  #write(file: string, value: number): void {
    writeFileSync(join(this.#group, file), String(value))
  }
}

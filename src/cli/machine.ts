/** The production `CliEnvironment`: this process's streams, clock and environment variables. */

import { realpathSync } from 'node:fs'
import { isProcessAlive } from '../adapters/system/process-identity.ts'
import { isZone } from '../model/task/schedule/zone.ts'
import { EXIT } from './arguments.ts'
import type { CliEnvironment } from './context.ts'
import type { NodeConnector } from './remote.ts'

export function machine(): CliEnvironment {
  const { zone, doubt } = machineZone(process.env.TZ, Intl.DateTimeFormat().resolvedOptions().timeZone)
  const world: CliEnvironment = {
    stdout: process.stdout,
    stderr: process.stderr,
    stdin: process.stdin,
    env: process.env,
    now: () => Date.now(),
    zone,
    zoneDoubt: doubt,
    nodes: SYSTEM_NODES,
    sleep: ms => new Promise(resolve => void setTimeout(resolve, ms)),
  }
  let isReported = false
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    const isNode = world.onBrokenPipe !== undefined
    if (error.code === 'EPIPE') {
      if (!isNode) process.exit(0)
      world.onBrokenPipe?.()
      return
    }
    // A node must survive an unwritable stdout, such as a log file on a full disk. It continues without output.
    if (!isReported) process.stderr.write(`carillon: Cannot write to stdout: ${error.message}\n`)
    isReported = true
    if (!isNode) process.exit(EXIT.failed)
  })
  process.stderr.on('error', () => undefined)
  return world
}

/**
 * This machine's time zone, used to read crontabs and display times. Node.js derives the zone from TZ and
 * /etc/localtime. However, it silently uses UTC for a POSIX rule such as CET-1CEST, and reports no name if TZ is a
 * path.
 */
interface MachineZone {
  readonly zone: string
  /** The reason why the zone could not be determined, if UTC is used as a fallback. Callers show it as a warning. */
  readonly doubt?: string
}

/** `tz` is the TZ environment variable, and `found` is the zone that Intl reports. */
export function machineZone(tz: string | undefined, found: string | undefined): MachineZone {
  const isFound = found !== undefined && isZone(found)
  if (tz === undefined)
    return isFound
      ? { zone: found }
      : { zone: 'UTC', doubt: 'Node.js cannot determine the time zone from /etc/localtime' }
  const name = tz.replace(/^:/, '')
  if (name === '') return { zone: 'UTC' }
  if (isFound && (found !== 'UTC' || isZone(name))) return { zone: found }
  const file = name.startsWith('/') ? zoneOfFile(name) : name
  if (file !== undefined && isZone(file)) return { zone: file }
  return { zone: 'UTC', doubt: `TZ is '${tz.slice(0, 80)}', which is not an IANA time zone` }
}

/** Derives the zone name from a symlink, such as `/etc/localtime` pointing to `/usr/share/zoneinfo/Europe/Paris`. */
function zoneOfFile(path: string): string | undefined {
  try {
    return /\/zoneinfo[^/]*\/(?:posix\/|right\/)?(.+)$/.exec(realpathSync(path))?.[1]
  } catch {
    return undefined
  }
}

/** Connects to real nodes. The clients load lazily, because help and previews do not need them. */
export const SYSTEM_NODES: NodeConnector = {
  async connect(address) {
    const { HttpNode } = await import('./http-node.ts')
    return new HttpNode(address)
  },
  async join(entry) {
    const { MeshClient } = await import('./mesh-client.ts')
    return MeshClient.join(entry)
  },
  async findApi(dataDir) {
    const { findApi } = await import('../adapters/system/api-files.ts')
    return findApi(dataDir)
  },
  isAlive: isProcessAlive,
}

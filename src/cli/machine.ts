/** The real machine for the CLI: this process's streams, clock and environment. */

import { realpathSync } from 'node:fs'
import { isProcessAlive } from '../adapters/system/process-identity.ts'
import { isCarillonError } from '../errors.ts'
import { checkZone } from '../model/task/schedule/zone.ts'
import { EXIT } from './arguments.ts'
import type { World } from './context.ts'
import type { Nodes } from './remote.ts'

export function machine(): World {
  const { zone, doubt } = machineZone(process.env.TZ, Intl.DateTimeFormat().resolvedOptions().timeZone)
  const world: World = {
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
  let isSaid = false
  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    const isNode = world.onBrokenPipe !== undefined
    if (error.code === 'EPIPE') {
      if (!isNode) process.exit(0)
      world.onBrokenPipe?.()
      return
    }
    // A full disk of the output must not end a node: it goes on without its report.
    if (!isSaid) process.stderr.write(`carillon: Cannot write to stdout: ${error.message}\n`)
    isSaid = true
    if (!isNode) process.exit(EXIT.failed)
  })
  process.stderr.on('error', () => undefined)
  return world
}

/**
 * The time zone of this machine, in which cron reads a crontab, and in which times are shown. Node takes it from TZ and
 * /etc/localtime, but silently uses UTC for a POSIX rule like CET-1CEST, and has no name for a path. Callers report a
 * doubt.
 */
interface MachineZone {
  readonly zone: string
  /** Why the zone is unknown, and UTC is used instead. */
  readonly doubt?: string
}

/** `tz`: the environment's TZ; `found`: the zone that Intl reports. */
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

/** `/etc/localtime` is a link to `/usr/share/zoneinfo/Europe/Paris`. */
function zoneOfFile(path: string): string | undefined {
  try {
    return /\/zoneinfo[^/]*\/(?:posix\/|right\/)?(.+)$/.exec(realpathSync(path))?.[1]
  } catch {
    return undefined
  }
}

function isZone(name: string): boolean {
  try {
    checkZone(name)
    return true
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return false
    throw error
  }
}

/** Access to nodes in production. The clients are loaded when they are used: help and previews need no HTTP. */
export const SYSTEM_NODES: Nodes = {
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

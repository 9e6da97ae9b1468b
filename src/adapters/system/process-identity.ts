/** Identifies processes over time and across machines. */

import { execFileSync } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { readFileSync, readlinkSync } from 'node:fs'
import { isIP } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'

/** Returns the Linux boot ID. Throws on other platforms. */
function bootId(): string {
  return readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim()
}

/**
 * Returns a process's start time (see proc(5)), which distinguishes processes that reuse a PID, as is common in
 * containers. Returns undefined if the process does not exist or the time is unavailable.
 */
export function processStart(pid: number): string | undefined {
  try {
    if (process.platform === 'linux') {
      // The start time is field 22. Skip past field 2, the process name, which may contain spaces and parentheses.
      const stat = readFileSync(`/proc/${pid}/stat`, 'latin1')
      const ticks = stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]
      return `${bootId()}:${ticks}`
    }
    if (process.platform === 'win32') return undefined
    const env = { PATH: '/usr/bin:/bin', LC_ALL: 'C', TZ: 'UTC' }
    const started = execFileSync('ps', ['-o', 'lstart=', '-p', `${pid}`], {
      env,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    return started.trim() || undefined
  } catch {
    return undefined
  }
}

/** Returns whether the process is running. If `start` is undefined, any process with the PID counts. */
export function isProcessAlive(pid: number, start: string | undefined): boolean {
  try {
    process.kill(pid, 0)
  } catch (error) {
    // EPERM means that the process exists but belongs to another user.
    if ((error as NodeJS.ErrnoException).code !== 'EPERM') return false
  }
  return start === undefined || processStart(pid) === start
}

/**
 * Identifies this machine, to decide whether another process's loopback address is reachable. Host names are often
 * duplicated, so the boot ID is appended if available.
 */
export function machineName(): string {
  try {
    return `${hostname()} ${bootId()}`
  } catch {
    return hostname()
  }
}

/**
 * Describes the process that holds a slot. It appears in messages and lets local processes detect that the holder has
 * exited.
 */
export interface SlotHolder {
  readonly pid: number
  readonly host: string
  /** Identifies the boot and PID namespace in which `pid` is valid. */
  readonly machine: string
  readonly start: string | undefined
  /** When the process acquired the slot, in ISO 8601 format. */
  readonly since: string
  /** The ID under which other instances reach the process. Standalone nodes and versions before 0.5.0 have none. */
  readonly instance?: string | undefined
  /** When the instance started, in epoch ms. It can be absent. */
  readonly startedAt?: number | undefined
  /** The instance's `nodeName`. */
  readonly name?: string | undefined
  /** Set if a failover engine holds the slot on behalf of a stopped node (adapters/failover/failover.ts). */
  readonly isStandIn?: true | undefined
  /** Set if a starting instance has asked the failover engine to release the slot. */
  readonly isAskedFor?: true | undefined
}

export function thisProcess(): SlotHolder {
  const { pid } = process
  const since = new Date().toISOString()
  return { pid, host: hostname(), machine: pidNamespace(), start: processStart(pid), since }
}

/**
 * Returns true if the holder has exited. A process on another machine cannot be checked. Without a boot ID, another machine
 * can look like this one, so the process table then counts only if the holder `isSilent` too.
 */
export function hasProcessExited({ pid, machine, start }: SlotHolder, isSilent = false): boolean {
  if (machine !== pidNamespace() || (!isSilent && machine.startsWith(WITHOUT_BOOT_ID))) return false
  return !isProcessAlive(pid, start)
}

export function holderText({ pid, host, since, name }: SlotHolder): string {
  return `${name === undefined ? `process ${pid} on host ${host}` : `instance ${name}`}, since ${since}`
}

/** Identifies the PID namespace. The boot ID alone is not enough, because containers on one machine share it. */
function pidNamespace(): string {
  try {
    return `${bootId()} ${readlinkSync('/proc/self/ns/pid')}`
  } catch {
    hardwareId ??= hashOfMacAddresses()
    return `${WITHOUT_BOOT_ID}${hostname()} ${hardwareId}`
  }
}

const WITHOUT_BOOT_ID = 'host '
let hardwareId: string | undefined

/** Machines from one image can share a host name, but not their network adapters. */
function hashOfMacAddresses(): string {
  try {
    const addresses = Object.values(networkInterfaces()).flatMap(each => each?.[0]?.mac ?? [])
    return createHash('sha256').update(addresses.sort().join()).digest('hex').slice(0, 12)
  } catch {
    // Some sandboxes deny access to the adapters.
    return ''
  }
}

/** Environment variables in which hosting platforms provide an instance name. */
const INSTANCE_VARIABLES = ['DYNO', 'FLY_MACHINE_ID', 'RENDER_INSTANCE_ID', 'RAILWAY_REPLICA_ID', 'HOSTNAME']

/**
 * Returns a display name for this instance. Ignores addresses, because some web frameworks set HOSTNAME to their listen
 * address.
 */
export function instanceName(env: NodeJS.ProcessEnv = process.env): string {
  const isName = (text = ''): boolean => text !== '' && text !== 'localhost' && isIP(text) === 0
  const name = INSTANCE_VARIABLES.map(variable => env[variable]).find(isName) ?? hostname()
  return name.replaceAll(/[^\w.:-]/g, '-').slice(0, 64) || 'node'
}

/**
 * Returns the unique worker name that run history shows for this process: `name/pid-suffix`. The suffix is random,
 * because PIDs are reused.
 */
export function workerName(name = instanceName()): string {
  return `${name}/${process.pid}-${randomBytes(3).toString('hex')}`
}

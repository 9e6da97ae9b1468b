/** The `carillon doctor` checks that need no running node: Node.js, resource limits, disk, ports and clock. */

import { randomUUID } from 'node:crypto'
import { open, readFile, rm, statfs } from 'node:fs/promises'
import { createServer } from 'node:net'
import { dirname, join, resolve } from 'node:path'
import type { Endpoint } from '../../adapters/network/addresses.ts'
import { syncFileData } from '../../adapters/system/sync-file.ts'
import { parseAddress } from '../../api/options/node-options.ts'
import type { CommandContext } from '../context.ts'
import { bytesText } from '../texts.ts'
import { type Finding, failure, ok, unknown, warning } from './finding.ts'

/** Every connection and every table file of the store uses a file descriptor. */
const OPEN_FILES_MIN = 4096
const THREAD_POOL_SIZE_MIN = 4
const FREE_BYTES_MIN = 128 * 2 ** 20
const LOW_FREE_DISK_FRACTION = 0.05
const FSYNC_SAMPLES = 10
/**
 * The fsync latency at which `carillon doctor` warns. Each individually awaited `schedule()` call waits for one fsync.
 */
const SLOW_FSYNC_MS = 50
/** Network file systems by their statfs(2) type. Their locks and fsync are less reliable than those of a local disk. */
const NETWORK_FILE_SYSTEMS: Readonly<Record<number, string>> = {
  26985: 'NFS',
  4283649346: 'SMB',
  4266872130: 'SMB',
  20859: 'SMB',
  16914839: '9p',
}
/** A date that is known to be in the past. A system clock that shows an earlier time is wrong. */
const EARLIEST_PLAUSIBLE_TIME = Date.UTC(2026, 0, 1)

export async function checkEnvironment({ world }: CommandContext): Promise<Finding[]> {
  const findings = [ok('environment', `Node ${process.versions.node} on ${process.platform} ${process.arch}`)]
  const limit = await openFilesMax()
  if (limit !== undefined && limit < OPEN_FILES_MIN)
    findings.push(
      warning(
        'environment',
        `the open file limit is only ${limit}`,
        `Raise the limit to ${OPEN_FILES_MIN} or more with \`ulimit -n\`, or with LimitNOFILE= in systemd.`,
      ),
    )
  const threads = Number(world.env.UV_THREADPOOL_SIZE ?? Number.NaN)
  if (threads < THREAD_POOL_SIZE_MIN)
    findings.push(
      warning(
        'environment',
        `UV_THREADPOOL_SIZE is only ${threads}, so a few blocked I/O calls could stall storage`,
        'Unset UV_THREADPOOL_SIZE, or set it to 16.',
      ),
    )
  return findings
}

async function openFilesMax(): Promise<number | undefined> {
  const text = await readFile('/proc/self/limits', 'utf8').catch(() => '')
  const [, soft] = /^Max open files\s+(\d+)/m.exec(text) ?? []
  return soft === undefined ? undefined : Number(soft)
}

export function checkSystemClock({ world, zone }: CommandContext): Finding[] {
  const now = world.now()
  if (now < EARLIEST_PLAUSIBLE_TIME)
    return [
      failure(
        'clock',
        `the system clock shows ${new Date(now).toISOString()}, which is in the past`,
        'Set the clock, and keep it synchronized with chrony or systemd-timesyncd.',
      ),
    ]
  const findings = [ok('clock', `${new Date(now).toISOString()}, in ${zone}`)]
  if (world.zoneDoubt !== undefined)
    findings.push(warning('clock', world.zoneDoubt, 'Set TZ to an IANA time zone, like Europe/Paris.'))
  return findings
}

/** Checks the disk of a directory, which need not exist yet. With `mayWrite`, also measures fsync latency there. */
export async function checkDisk(directory: string, mayWrite: boolean): Promise<Finding[]> {
  const path = await nearestExistingPath(resolve(directory))
  const { type, bavail, blocks, bsize, files, ffree } = await statfs(path)
  const findings: Finding[] = []
  const network = NETWORK_FILE_SYSTEMS[type]
  if (network !== undefined)
    findings.push(
      failure(
        'disk',
        `${directory} is on a network file system (${network}), where two nodes could open it at the same time`,
        'Use a local disk, or use a database with --store.',
      ),
    )
  const [freeBytes, totalBytes] = [bavail * bsize, blocks * bsize]
  const space = `${bytesText(freeBytes)} of ${bytesText(totalBytes)} free`
  const least = Math.min(FREE_BYTES_MIN, totalBytes / 4)
  if (blocks > 0 && freeBytes < least)
    findings.push(
      failure('disk', `${space}, too little to accept new tasks`, `Free at least ${bytesText(least)}.`),
    )
  else if (blocks > 0 && freeBytes < totalBytes * LOW_FREE_DISK_FRACTION)
    findings.push(
      warning(
        'disk',
        space,
        'Free some disk space. The node rejects new tasks when the disk is nearly full.',
      ),
    )
  else if (blocks > 0) findings.push(ok('disk', space))
  if (files > 0 && ffree < 1000)
    findings.push(failure('disk', `only ${ffree} inodes are free`, 'Delete files to free inodes.'))
  if (mayWrite) findings.push(await checkFsyncLatency(path))
  return findings
}

async function checkFsyncLatency(path: string): Promise<Finding> {
  const file = join(path, `doctor.${randomUUID()}.tmp`)
  const times: number[] = []
  try {
    const handle = await open(file, 'wx', 0o600)
    try {
      for (let i = 0; i < FSYNC_SAMPLES; i++) {
        const from = performance.now()
        await handle.write('x')
        await syncFileData(handle)
        times.push(performance.now() - from)
      }
    } finally {
      await handle.close()
      await rm(file, { force: true })
    }
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    return failure('disk', `cannot write to ${path}: ${message}`, adviceForWriteError(code))
  }
  const median = times.sort((a, b) => a - b)[FSYNC_SAMPLES >> 1] as number
  const text = `fsync takes ${median.toFixed(1)} ms`
  return median < SLOW_FSYNC_MS
    ? ok('disk', text)
    : warning(
        'disk',
        `${text}, which delays every schedule() call`,
        'Use a faster disk, or pass --durability interval.',
      )
}

/** Returns the remedy for a write error with this errno code. */
export function adviceForWriteError(code: string | undefined): string {
  if (code === 'ENOSPC') return 'The disk is full. Free some space or inodes.'
  if (code === 'EDQUOT') return 'Free some space, or raise the quota of the user that runs the node.'
  if (code === 'EROFS') return 'Mount the file system read-write, or choose another directory with --data.'
  if (code === 'EACCES' || code === 'EPERM')
    return 'The directory must belong to the user that runs the node.'
  return 'Check the disk for errors, or choose a directory on another disk with --data.'
}

/** Returns the path if it exists, or else its nearest existing ancestor. */
async function nearestExistingPath(path: string): Promise<string> {
  const exists = await statfs(path).then(
    () => true,
    () => false,
  )
  return exists || dirname(path) === path ? path : nearestExistingPath(dirname(path))
}

/** Checks whether a node could listen on the address. */
export async function port(flag: string, address: string): Promise<Finding> {
  const { host, port } = parseAddress(address, flag)
  const error = await tryToListen({ host, port })
  const { code } = error ?? {}
  if (code === undefined) return ok('ports', `${address} is free for ${flag}`)
  if (code === 'EADDRINUSE')
    return failure(
      'ports',
      `${address} (${flag}) is already in use`,
      `Stop the other process, or pass another port to ${flag}.`,
    )
  if (code === 'EACCES')
    return failure(
      'ports',
      `no permission to listen on ${address}`,
      `Pass a port of 1024 or higher to ${flag}.`,
    )
  if (code === 'EADDRNOTAVAIL' || code === 'ENOTFOUND')
    return failure(
      'ports',
      `${host} is not an address of this machine`,
      `Pass a local address or 0.0.0.0 to ${flag}.`,
    )
  return unknown('ports', `cannot test ${address}: ${error?.message}`)
}

function tryToListen(address: Endpoint): Promise<NodeJS.ErrnoException | undefined> {
  return new Promise(done => {
    const server = createServer()
    server.once('error', (error: NodeJS.ErrnoException) => done(error))
    server.listen({ ...address, exclusive: true }, () => server.close(() => done(undefined)))
  })
}

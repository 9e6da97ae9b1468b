/** The `carillon doctor` checks of the data directory: permissions, integrity and whether a node is using it. */

import { readFile, stat } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { ignoresFileModes } from '../../adapters/system/atomic-files.ts'
import { isCarillonError } from '../../errors.ts'
import { type CommandContext, shellQuote } from '../context.ts'
import { type Finding, failure, ok, unknown, warning } from './finding.ts'

interface DataCheckResult {
  readonly findings: readonly Finding[]
  /** True if a process has the directory open. */
  readonly isInUse: boolean
  /** True if the current user owns the directory and can safely write to it. */
  readonly mayWrite: boolean
}

/** Files that only their owner should read. They would let other users run commands or join the mesh. */
const SECRET_FILES = ['TOKEN', 'HTTP', 'METRICS_TOKEN', 'MESH_SECRET', 'NODE_KEY']

export async function checkDataDirectory(
  { world }: CommandContext,
  directory: string,
): Promise<DataCheckResult> {
  const onlyFinding = (finding: Finding): DataCheckResult => ({
    findings: [finding],
    isInUse: false,
    mayWrite: false,
  })
  const found = await stat(directory).catch((error: NodeJS.ErrnoException) => error)
  if (found instanceof Error) {
    if (found.code === 'ENOENT')
      return onlyFinding(ok('data', `${directory} does not exist yet (\`carillon up\` creates it)`))
    return onlyFinding(accessDenied(directory, found.message))
  }
  if (!found.isDirectory())
    return onlyFinding(failure('data', `${directory} is not a directory`, 'Pass a directory to --data.'))
  const isOwner = process.getuid === undefined || process.getuid() === found.uid
  const loose = await checkSecretPermissions(directory)
  const format = await readFile(join(directory, 'FORMAT'), 'utf8').catch(
    (error: NodeJS.ErrnoException) => error,
  )
  if (format instanceof Error && format.code !== 'ENOENT')
    return onlyFinding(accessDenied(directory, format.message))
  const owner = await ownerOf(directory)
  if (owner !== undefined && (owner.host !== hostname() || world.nodes.isAlive(owner.pid, undefined))) {
    const where = owner.host === hostname() ? '' : ` on host ${owner.host}`
    const text = `${directory} is in use by process ${owner.pid}${where}, since ${owner.startedAt}`
    return { findings: [ok('data', text), ...loose], isInUse: true, mayWrite: isOwner }
  }
  if (!isOwner) {
    // Opening the store as another user would create files that the node cannot open.
    const text = `${directory} is not in use, but its tasks were not checked because it belongs to another user`
    return onlyFinding(unknown('data', text, 'Run this command as the user that runs the node.'))
  }
  return { findings: [await checkReadable(directory), ...loose], isInUse: false, mayWrite: true }
}

async function checkReadable(directory: string): Promise<Finding> {
  try {
    const { checkDataDir } = await import('../../adapters/stores/check-data-dir.ts')
    await checkDataDir(directory)
    return ok('data', `${directory} is readable and not in use`)
  } catch (error) {
    if (!isCarillonError(error)) throw error
    if (error.code === 'STORE_ENCRYPTED')
      return unknown(
        'data',
        `${directory} is encrypted, so its tasks were not checked`,
        'Start the node with its encryption key to check the data.',
      )
    const advice =
      error.code === 'STORE_CORRUPT'
        ? 'Back up the directory, then start once with `carillon up --repair` to quarantine the corrupt data.'
        : 'Look up the error code in docs/reference/errors.md.'
    return failure('data', `${error.code}: ${error.message}`, advice)
  }
}

async function checkSecretPermissions(directory: string): Promise<Finding[]> {
  if (process.platform === 'win32') return []
  const findings: Finding[] = []
  for (const name of SECRET_FILES) {
    const path = join(directory, name)
    const mode = await stat(path).then(
      file => file.mode & 0o077,
      () => 0,
    )
    if (mode === 0) continue
    const advice = (await ignoresFileModes(directory))
      ? 'This file system ignores file modes. Move the data directory to another file system.'
      : `chmod 600 ${shellQuote(path)}`
    findings.push(warning('data', `other users can read ${path}`, advice))
  }
  return findings
}

function accessDenied(directory: string, why: string): Finding {
  return failure(
    'data',
    `cannot read ${directory}: ${why}`,
    'Run this command as the user that runs the node.',
  )
}

async function ownerOf(
  directory: string,
): Promise<{ pid: number; host: string; startedAt: string } | undefined> {
  try {
    const owner = JSON.parse(await readFile(join(directory, 'OWNER'), 'utf8'))
    return typeof owner.pid === 'number' && typeof owner.host === 'string' ? owner : undefined
  } catch {
    return undefined
  }
}

/**
 * How a process that may read a node's data directory finds its HTTP API, and gets in: files that only their owner can read.
 *
 *     TOKEN   the token of the API; made once, so that it can be given to others
 *     HTTP    {"url":…,"pid":…,"start":…,"token":…}: where the API listens now. It is deleted when the API stops, but not by a
 *             kill: before a reader sends the token it checks that this very process still lives
 *     METRICS_TOKEN   the token of the metrics alone, for who collects them
 */

import { randomBytes } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { CarillonError } from '../../errors.ts'
import { assertPrivate, readIfThere, storeError, writeWhole } from './atomic-files.ts'
import { processStart } from './process-identity.ts'

/** Where the HTTP API of a node is called, and its process. */
export interface ApiAccess {
  readonly url: string
  readonly pid: number
  /** Of that process, see processStart. Undefined: written by an earlier version, or unknown to the system. */
  readonly start?: string | undefined
  readonly token: string
}

const TOKEN_FILE = 'TOKEN'
const HTTP_FILE = 'HTTP'
const TOKEN_BYTES = 32
const TOKEN_PATTERN = /^[\x21-\x7e]{16,512}$/

export function freshToken(): string {
  return randomBytes(TOKEN_BYTES).toString('base64url')
}

/** The token of the API; see accessToken. */
export function apiToken(dataDir: string): Promise<string> {
  return accessToken(dataDir, TOKEN_FILE)
}

/**
 * The token in a file of the data directory, made if there is none. Rejects with INVALID if the file is no token, or others than
 * its owner may read it; with STORE_FAILED or STORE_FULL if it can't be read or written.
 */
export async function accessToken(
  dataDir: string,
  file: typeof TOKEN_FILE | 'METRICS_TOKEN',
): Promise<string> {
  const path = join(resolve(dataDir), file)
  try {
    const known = await readIfThere(path)
    if (known !== undefined) {
      await assertPrivate(path, 'token file', 'delete the file to generate a new token')
      return checkToken(known.trim(), path)
    }
    const token = freshToken()
    await writeWhole(resolve(dataDir), file, `${token}\n`)
    return token
  } catch (error) {
    throw error instanceof CarillonError ? error : storeError(error, `Cannot read or write ${path}`)
  }
}

/** Whether the data directory has a TOKEN file with a different token. */
export async function hasOtherToken(dataDir: string, token: string): Promise<boolean> {
  const stored = await readIfThere(join(resolve(dataDir), TOKEN_FILE)).catch(() => undefined)
  return stored !== undefined && stored.trim() !== token
}

/** Writes where the API listens from now on. */
export async function announceApi(dataDir: string, api: ApiAccess): Promise<void> {
  await writeWhole(
    resolve(dataDir),
    HTTP_FILE,
    `${JSON.stringify({ start: processStart(api.pid), ...api })}\n`,
  )
}

/** The API has stopped. */
export async function withdrawApi(dataDir: string): Promise<void> {
  await rm(join(resolve(dataDir), HTTP_FILE), { force: true })
}

/** The API that was announced last, unless it was withdrawn. Rejects if the file exists and can't be read. */
export async function findApi(dataDir: string): Promise<ApiAccess | undefined> {
  const text = await readIfThere(join(resolve(dataDir), HTTP_FILE))
  if (text === undefined) return undefined
  try {
    const { url, pid, start, token } = JSON.parse(text) as Partial<ApiAccess>
    if (typeof url !== 'string' || !Number.isSafeInteger(pid) || typeof token !== 'string') return undefined
    return { url, pid: pid as number, start: typeof start === 'string' ? start : undefined, token }
  } catch {
    // An edited file counts as missing.
    return undefined
  }
}

function checkToken(token: string, path: string): string {
  if (TOKEN_PATTERN.test(token)) return token
  throw new CarillonError(
    'INVALID',
    `The token file ${path} does not contain a valid token (16 to 512 printable characters). Delete the file to generate a new token.`,
  )
}

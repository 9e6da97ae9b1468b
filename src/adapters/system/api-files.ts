/**
 * Files in the data directory that let local tools find and authenticate to a node's HTTP API. Only their owner can
 * read them.
 *
 *     TOKEN           the API token, which is generated once so that it can be shared
 *     HTTP            {"url":…,"pid":…,"start":…,"token":…}: the API's current address
 *     METRICS_TOKEN   a separate token that grants access only to metrics
 *
 * A killed process leaves its HTTP file behind, so readers must check that the process is alive before sending the
 * token.
 */

import { randomBytes } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { CarillonError } from '../../errors.ts'
import { assertPrivate, readIfExists, storeError, writeAtomically } from './atomic-files.ts'
import { processStart } from './process-identity.ts'

/** The address, token and process of a node's HTTP API. */
export interface ApiAccess {
  readonly url: string
  readonly pid: number
  /** The process's start time (see processStart). Undefined if it is unavailable or an older release wrote the file. */
  readonly start?: string | undefined
  readonly token: string
}

type TokenFile = 'TOKEN' | 'METRICS_TOKEN'

const TOKEN_FILE = 'TOKEN'
const HTTP_FILE = 'HTTP'
const TOKEN_BYTES = 32
const TOKEN_PATTERN = /^[\x21-\x7e]{16,512}$/

export function generateToken(): string {
  return randomBytes(TOKEN_BYTES).toString('base64url')
}

/** Reads or creates the API token (see accessToken). */
export function apiToken(dataDir: string): Promise<string> {
  return accessToken(dataDir, TOKEN_FILE)
}

/**
 * Reads or creates a token file in the data directory. Rejects with INVALID if the file is malformed or readable by
 * other users, and with STORE_FAILED or STORE_FULL on I/O errors.
 */
export async function accessToken(dataDir: string, file: TokenFile): Promise<string> {
  const path = join(resolve(dataDir), file)
  try {
    const known = await readIfExists(path)
    if (known !== undefined) {
      await assertPrivate(path, 'token file', 'delete the file to generate a new token')
      return checkToken(known.trim(), path)
    }
    const token = generateToken()
    await writeAtomically(resolve(dataDir), file, `${token}\n`)
    return token
  } catch (error) {
    throw error instanceof CarillonError ? error : storeError(error, `Cannot read or write ${path}`)
  }
}

/**
 * Deletes a token file that `token` has replaced, and returns true if there was one. The old token would otherwise be
 * valid again after a start without `token`.
 */
export async function discardOtherToken(dataDir: string, file: TokenFile, token: string): Promise<boolean> {
  const path = join(resolve(dataDir), file)
  const stored = await readIfExists(path).catch(() => undefined)
  if (stored === undefined || stored.trim() === token) return false
  await rm(path, { force: true }).catch(error => Promise.reject(storeError(error, `Cannot delete ${path}`)))
  return true
}

/** Records the API's current address in the HTTP file. */
export async function announceApi(dataDir: string, api: ApiAccess): Promise<void> {
  await writeAtomically(
    resolve(dataDir),
    HTTP_FILE,
    `${JSON.stringify({ start: processStart(api.pid), ...api })}\n`,
  )
}

/** Deletes the HTTP file after the API has stopped. */
export async function withdrawApi(dataDir: string): Promise<void> {
  await rm(join(resolve(dataDir), HTTP_FILE), { force: true })
}

/** Reads the HTTP file, or returns undefined if there is none. Rejects if the file exists but cannot be read. */
export async function findApi(dataDir: string): Promise<ApiAccess | undefined> {
  const text = await readIfExists(join(resolve(dataDir), HTTP_FILE))
  if (text === undefined) return undefined
  try {
    const { url, pid, start, token } = JSON.parse(text) as Partial<ApiAccess>
    if (typeof url !== 'string' || !Number.isSafeInteger(pid) || typeof token !== 'string') return undefined
    return { url, pid: pid as number, start: typeof start === 'string' ? start : undefined, token }
  } catch {
    // Treat a malformed file as missing.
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

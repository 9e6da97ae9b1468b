/** Classifies the error replies of a Redis server. */

import { CarillonError, type ErrorCode } from '../../../../errors.ts'
import { DatabaseConfigError } from '../database-server.ts'
import { CLUSTER_ADVICE, SENTINEL_URL_EXAMPLE } from './url.ts'

/**
 * Matches out-of-space errors anywhere in a message, because Redis before version 7 wraps script errors. MISCONF means
 * that the last save failed.
 */
const OUT_OF_SPACE_PATTERN = /\bOOM\b|out of memory|no space left|\bMISCONF\b/i

/** Configuration errors that fail startup: a wrong password, a missing permission or an unsupported server setting. */
const CONFIG_ERRORS: ReadonlyArray<readonly [words: RegExp, code: ErrorCode]> = [
  [/\b(?:NOAUTH|WRONGPASS)\b/, 'STORE_UNREACHABLE'],
  [
    /\b(?:NOPERM|NOPROTO|MOVED|CROSSSLOT|WRONGTYPE|AUTH)\b|invalid password|unknown command|permission|can't run this command|DB index|cluster mode/,
    'STORE_FAILED',
  ],
]

/**
 * Converts an error reply from Redis, a compatible server or a proxy to a CarillonError (see
 * adapters/stores/databases/database-server.ts). `hasWritten` is true after the first successful write.
 */
export function serverError(errorReply: Error, name: string, hasWritten: boolean): CarillonError {
  const { message } = errorReply
  const text = `Storage error at ${name}: ${message}`
  const options = { cause: errorReply }
  if (OUT_OF_SPACE_PATTERN.test(message)) return new CarillonError('STORE_FULL', text, options)
  const setting = hasWritten ? undefined : CONFIG_ERRORS.find(([words]) => words.test(message))
  if (setting !== undefined) return new DatabaseConfigError(setting[1], text + adviceFor(message), options)
  return new CarillonError('STORE_UNREACHABLE', text, options)
}

/** The keys and commands that the store uses, including those in its scripts. */
const ACL_RULES =
  '~{carillon:* +@connection +@transaction +@string +@hash +@sortedset +@stream +eval +del +exists +pexpire +time +info +wait'

function adviceFor(rejection: string): string {
  if (/\bNOPERM\b|permission|can't run this command/.test(rejection))
    return `. Grant the missing rights with: ACL SETUSER <user> ${ACL_RULES}`
  if (/unknown command .?select/i.test(rejection))
    return `. If the server is a sentinel, use a URL like ${SENTINEL_URL_EXAMPLE}. Otherwise, remove the database number from the URL`
  if (/unknown command/.test(rejection))
    return '. Carillon needs this command. Enable it on the server (see rename-command), or connect without the proxy that blocks it'
  if (/\b(?:MOVED|CROSSSLOT)\b/.test(rejection)) return `. ${CLUSTER_ADVICE}`
  if (/cluster mode/.test(rejection)) return `. Remove the database number from the URL. ${CLUSTER_ADVICE}`
  return ''
}

/** Recognizes a server's error reply by its uppercase code, because not all client versions export the error class. */
export function isErrorReply(error: unknown): error is Error {
  return error instanceof Error && /^[A-Z]+ /.test(error.message)
}

/** Returns whether the server has become a replica. Reconnecting to the same name may reach the new primary. */
export function isDemoted(error: unknown): boolean {
  return /\bREADONLY\b/.test(String(error))
}

/** Returns whether the server has lost its replicas, so that another server may be the primary by now. */
export function isIsolated(error: unknown): boolean {
  return /\bNOREPLICAS\b/.test(String(error))
}

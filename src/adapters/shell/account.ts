/** Finds the account under which a command runs. */

import { type ChildProcess, execFile, type SpawnOptions, spawn } from 'node:child_process'
import { statSync } from 'node:fs'
import { homedir, userInfo } from 'node:os'
import { promisify } from 'node:util'

export interface Account {
  readonly name: string
  readonly home: string
  /** Undefined for the account of this process. */
  readonly ids?: AccountIds | undefined
}

interface AccountIds {
  readonly uid: number
  readonly gid: number
  /** All groups of the user, separated by commas. */
  readonly groups: string
  /** The path of util-linux's setpriv(1), or '' if the system lacks it. */
  readonly setpriv: string
}

/** The script evaluates the name, so only a plain name is accepted. */
const NAME_PATTERN = /^[A-Za-z_][\w.@-]*$/
const LOOKUP_SCRIPT = `id -u "$1" && id -g "$1" && id -G "$1" && eval "echo ~$1" || exit
if setpriv --version >/dev/null 2>&1; then command -v setpriv; fi`

/** Returns why this process cannot run a command as `user`, or undefined if it has the right to do so. */
export function whyCannotRunAs(user: string): string | undefined {
  const own = ownName()
  if (user === own) return undefined
  if (!NAME_PATTERN.test(user)) return `${JSON.stringify(user)} is not a plain user name`
  return process.getuid?.() === 0 ? undefined : `the node runs as ${own}, and only root can switch users`
}

/** Rejects if the user is unknown, or if this process cannot switch to that user. */
export async function findAccount(user: string | undefined): Promise<Account> {
  const name = ownName()
  if (user === undefined || user === name) return { name, home: usableHome(homedir) }
  const why = whyCannotRunAs(user)
  if (why !== undefined)
    throw Object.assign(new Error(`Cannot run the command as ${user}: ${why}.`), { retryable: false })
  const { stdout } = await promisify(execFile)('/bin/sh', ['-c', LOOKUP_SCRIPT, 'sh', user]).catch(
    (error: Error & { stderr?: string }) => {
      throw new Error(`Cannot run the command as ${user}: ${error.stderr?.trim() || error.message}`)
    },
  )
  const [uid, gid, groups = '', home = '/', setpriv = ''] = stdout.split('\n')
  const ids = { uid: Number(uid), gid: Number(gid), groups: groups.replaceAll(' ', ','), setpriv }
  return { name: user, home: usableHome(() => home), ids }
}

/** Like `spawn`, as the account with these IDs. Node.js cannot set a child's supplementary groups, so setpriv(1) does. */
export function spawnAs(
  ids: Account['ids'],
  file: string,
  args: readonly string[],
  options: SpawnOptions,
): ChildProcess {
  if (ids === undefined) return spawn(file, args, options)
  const { uid, gid, groups, setpriv } = ids
  if (setpriv === '' || groups === String(gid)) return spawn(file, args, { ...options, uid, gid })
  // setpriv starts as root, so variables such as LD_PRELOAD are set only after the switch.
  const exports = Object.entries(options.env ?? {}).map(
    ([name, value = '']) => `command export '${`${name}=${value}`.replaceAll("'", "'\\''")}'`,
  )
  const restore = ['/bin/sh', '-c', 'eval "unset EXPORTS; $EXPORTS"; exec "$@"', 'sh']
  const flags = [`--reuid=${uid}`, `--regid=${gid}`, `--groups=${groups}`]
  const env = { EXPORTS: exports.join('\n') }
  return spawn(setpriv, [...flags, ...restore, file, ...args], { ...options, env })
}

/** Falls back to the environment or the UID, because containers often have no passwd entry. */
function ownName(): string {
  try {
    return userInfo().username
  } catch {
    return process.env.LOGNAME || process.env.USER || `${process.getuid?.() ?? 0}`
  }
}

/** Like login(1), falls back to `/`, because service accounts often have no home. */
function usableHome(read: () => string): string {
  try {
    const home = read()
    return statSync(home).isDirectory() ? home : '/'
  } catch {
    return '/'
  }
}

/** Links a shell handler to its allowlist, so that the mesh sends the handler's process only the commands that it allows. */

import type { AllowedCommand } from '../../model/task/allowed-commands.ts'

const allowlistByHandler = new WeakMap<object, readonly AllowedCommand[]>()
const listenerByAllowlist = new WeakMap<readonly AllowedCommand[], () => void>()

export function withAnnouncedCommands<H extends object>(handler: H, allowed: readonly AllowedCommand[]): H {
  allowlistByHandler.set(handler, allowed)
  return handler
}

/** Calls `announce` now and after each change. The argument is undefined if the handler accepts every command. */
export function followAllowlist(
  handler: object,
  announce: (allowed: readonly AllowedCommand[] | undefined) => void,
): void {
  const allowed = allowlistByHandler.get(handler)
  if (allowed !== undefined) listenerByAllowlist.set(allowed, () => announce(allowed))
  announce(allowed)
}

/**
 * Adds commands to the allowlist of a running handler, which holds a reference to the same array. They replace the
 * earlier lines of the crontab `replacing`.
 */
export function addToAllowlist(
  allowed: AllowedCommand[] | undefined,
  commands: readonly AllowedCommand[],
  replacing?: string,
): void {
  if (allowed === undefined) return
  const kept = allowed.splice(0).filter(each => typeof each === 'string' || each.crontab !== replacing)
  const added = new Map(commands.map(each => [JSON.stringify(each), each]))
  for (const each of kept) if (!added.has(JSON.stringify(each))) allowed.push(each)
  for (const each of added.values()) allowed.push(each)
  listenerByAllowlist.get(allowed)?.()
}

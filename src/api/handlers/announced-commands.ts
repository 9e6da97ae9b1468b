/** Links a shell handler to its allowlist, so that the mesh sends the handler's process only the commands that it allows. */

const allowlistByHandler = new WeakMap<object, readonly string[]>()
const listenerByAllowlist = new WeakMap<readonly string[], () => void>()

export function withAnnouncedCommands<H extends object>(handler: H, allowed: readonly string[]): H {
  allowlistByHandler.set(handler, allowed)
  return handler
}

/** Calls `announce` now and after each change. The argument is undefined if the handler accepts every command. */
export function followAllowlist(
  handler: object,
  announce: (allowed: readonly string[] | undefined) => void,
): void {
  const allowed = allowlistByHandler.get(handler)
  if (allowed !== undefined) listenerByAllowlist.set(allowed, () => announce(allowed))
  announce(allowed)
}

/** Adds commands to the allowlist of a running handler, which holds a reference to the same array. */
export function addToAllowlist(allowed: string[] | undefined, commands: readonly string[]): void {
  if (allowed === undefined) return
  const known = new Set(allowed)
  for (const command of commands) if (!known.has(command)) allowed.push(command)
  listenerByAllowlist.get(allowed)?.()
}

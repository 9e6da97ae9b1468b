/**
 * Capabilities name protocol features. Each node announces its capabilities in its response to the `clock` call, and the
 * version gate rejects a node that lacks the required capability.
 */

/** Version 0.6.0 added this capability. No earlier release announces it. */
const REQUIRED_CAPABILITY = 'deferred-calls'

/** The version gate of 0.6.1 requires `urgent-copies`. */
export const CAPABILITIES = ['urgent-copies', REQUIRED_CAPABILITY] as const

export function isSupportedPeer(capabilities: readonly string[] | undefined): boolean {
  return capabilities?.includes(REQUIRED_CAPABILITY) === true
}

export function unsupportedVersionText(subject: string): string {
  return `${subject} runs a Carillon version older than 0.6.0. Upgrade every node to 0.6.1 first, or stop all nodes and upgrade them together`
}

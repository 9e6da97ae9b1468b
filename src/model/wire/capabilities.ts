/**
 * Capabilities name the protocol features added since version 0.3.0, the oldest version that can share a mesh with this one. Each member
 * announces its capabilities in its response to the `clock` call. Version 0.3.0 announces none.
 */

export const CAPABILITIES = [
  // The node commits strict changes before it applies them, and processes staged records.
  'strict-commit',
  // The node takes snapshots for consistent backups.
  'backup-snapshot',
] as const

export type Capability = (typeof CAPABILITIES)[number]

export function unsupportedVersionText(subject: string): string {
  return `${subject} runs a Carillon version older than 0.3.0. Upgrade every node to 0.3.0 first, or stop all nodes and upgrade them together`
}

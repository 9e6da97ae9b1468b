/**
 * Capabilities name protocol features. Each node announces its capabilities in its response to the `clock` call. Version 0.5.0, the oldest
 * version that can share a mesh with this one, disables a feature unless its peers announce that feature.
 */

export const CAPABILITIES = [
  // The node commits strict changes before it applies them, and processes staged records.
  'strict-commit',
  // The node takes snapshots for consistent backups.
  'backup-snapshot',
  // The node stores the audit log.
  'audit-log',
  // The node applies `when.per`, `when.any` and the calendars of one-off tasks.
  'task-conditions',
  // The node runs a task that has the `on` option on every host.
  'fan-out',
  // The node reports its queues for forecasts.
  'queue-load',
  // The node counts the tasks of given ranges for `queues()`.
  'queue-counts',
  // The node searches tasks and runs by their contents.
  'search',
  // The node scans tasks for bulk operations, checks `ifUnchanged`, and lists tasks by queue state and failure group.
  'bulk',
  // The node requires a majority of the Raft voters, instead of the roster, for limits.
  'voter-majority',
  // The node confirms the contents of a range before another member deletes its copy.
  'content-check',
  // The node reads delta-encoded version vectors.
  'vector-deltas',
  // The node reports whether it is isolating a run that is suspected of a crash.
  'quarantine',
  // The node notes which steps a rollback covers, and compensates the steps that arrive later.
  'late-steps',
  // The node applies queue pauses and run-time concurrency limits.
  'queue-controls',
  // The node merges concurrent changes to a task by request and time.
  'action-log',
  // The node copies a range first if a write waits for the copy.
  'urgent-copies',
  // The node executes deferred calls from the database's inbox.
  'deferred-calls',
] as const

/** The last capability that version 0.5.0 added. No earlier release announces it. */
const REQUIRED_CAPABILITY: (typeof CAPABILITIES)[number] = 'urgent-copies'

export function isSupportedPeer(capabilities: readonly string[] | undefined): boolean {
  return capabilities?.includes(REQUIRED_CAPABILITY) === true
}

/** Whether the peer runs a version after 0.5.0. Every such version announces this capability. */
export function isNewerThanOldestPeer(capabilities: readonly string[] | undefined): boolean {
  return capabilities?.includes('deferred-calls') === true
}

export function unsupportedVersionText(subject: string): string {
  return `${subject} runs a Carillon version older than 0.5.0. Upgrade every node to 0.5.0 first, or stop all nodes and upgrade them together`
}

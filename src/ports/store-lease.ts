/** The lease under which an engine holds a store in a database. Once the lease lapses, another node may serve the same tasks. */
export interface StoreLease {
  /** False once the lease has expired or the database connection has failed, until the next renewal succeeds. */
  readonly isCurrent: boolean
  /** For how long the previous holder had not renewed its lease at the takeover, in ms. The value is 0 after a release. */
  readonly gapMs: number
  /** Called when a renewal makes the lease current again. */
  onCurrentAgain: () => void
}

/** The lease under which an engine holds a store in a database. Once the lease lapses, another node may serve the same tasks. */
export interface StoreLease {
  /** False once the lease has expired or the database connection has failed, until the next renewal succeeds. */
  readonly isCurrent: boolean
  /** Called when a renewal makes the lease current again. */
  onCurrentAgain: () => void
}

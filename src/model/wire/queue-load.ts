/** One node's queued and running work, which the owner of a task collects to forecast a start. */

/** Queued runs that start in FIFO order, because they have the same queue, priority and tenant. */
export interface QueueLane {
  readonly queue: string
  readonly priority: number
  readonly tenant: string
  /** The `inOrder` sequence of the runs, of which at most `width` run concurrently. */
  readonly sequence?: { readonly key: string; readonly width: number } | undefined
  readonly count: number
}

export interface RunningAttempt extends Pick<QueueLane, 'queue' | 'tenant' | 'sequence'> {
  /** The node whose worker executes the attempt. */
  readonly node: string
  readonly elapsedMs: number
}

/** A node's recent use of a rate limit. */
export interface RateUsage {
  readonly name: string
  readonly tenant?: string | undefined
  readonly starts: ReadonlyArray<readonly [ageMs: number, tokens: number]>
  /** The average number of tokens per start, or 0 before the first start. */
  readonly meanCost: number
}

export interface QueueLoad {
  readonly node: string
  readonly lanes: readonly QueueLane[]
  readonly running: readonly RunningAttempt[]
  /** How many runs the node's workers accept. */
  readonly windows: ReadonlyArray<readonly [queue: string, runs: number]>
  readonly durations: ReadonlyArray<readonly [handler: string, ms: readonly number[]]>
  readonly rates: readonly RateUsage[]
  /** True if some due runs are missing from their tenants' lanes. */
  readonly isPartial: boolean
}

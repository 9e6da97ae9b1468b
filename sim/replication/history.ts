/** The events that the explorer's clients and handlers observed, recorded for the checkers. */

export type OpKind = 'create' | 'cancel' | 'pause' | 'resume' | 'trigger'

export interface Op {
  readonly kind: OpKind
  readonly id: string
  readonly request: string
  readonly invokedAt: number
  /** Time of the first response, or NaN if there was none. */
  answeredAt: number
  outcome: 'done' | 'absent' | undefined
  life: number
  /** The range's replica list at the time of the response. */
  list: string
  /** When all current and former replicas had the change, or NaN if unknown. */
  fullyReplicatedAt: number
  /** For a create call, the task's occurrences. */
  readonly instants: readonly number[]
  readonly followUps: number
  readonly isGenerated: boolean
}

export interface RunStart {
  readonly id: string
  readonly life: number
  readonly instant: number
  readonly manual: boolean
  readonly store: string
  readonly at: number
  /** When the member acquired the range. `unsure` is true if it activated without a quorum. */
  readonly actingSince: number
  readonly unsure: boolean
  /** Whether the member owned the range when it started the run. */
  readonly fenced: boolean
  /**
   * The range's replica sets that the member knew when it became the owner. Each maps to the time up to which the
   * member must have that set's changes.
   */
  readonly lists: ReadonlyMap<string, number>
}

export interface Completion {
  readonly id: string
  readonly life: number
  readonly instant: number
  readonly manual: boolean
  readonly at: number
  readonly store: string
  /** When the completion was acknowledged, or NaN if it never was. */
  ackedAt: number
  /** The range's replica list at the time of the acknowledgement. */
  list: string
  readonly followUps: readonly string[]
}

interface Fault {
  readonly kind: string
  readonly at: number
}

export class History {
  readonly ops: Op[] = []
  readonly starts: RunStart[] = []
  readonly completions: Completion[] = []
  readonly faults: Fault[] = []
  /** Invariant violations detected while the simulation ran. */
  readonly violations: string[] = []
  /** How often a member became an owner without reaching a quorum. */
  unsure = 0
  /** Follow-ups created by an owner that activated without a quorum. Another owner may also have created them. */
  readonly followUpsCreatedWithoutQuorum = new Set<string>()

  fault(kind: string, at: number): void {
    this.faults.push({ kind, at })
  }
}

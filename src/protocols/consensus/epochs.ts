/**
 * The state machine that the Raft log replicates for strict (at-most-once and exactly-once) tasks. Each range has an
 * epoch, whose holder is the only process that may change the range's strict tasks. Each range also has commit marks,
 * which record how many of each actor's changes are committed. The changes themselves use normal replication.
 *
 * - A change is committed once a write quorum has it and a mark that covers it is accepted under the current epoch. A
 *   change that a former holder failed to mark never started a run and was never acknowledged.
 * - A new holder starts only after catching up to the marks, so it knows every committed start, end and cancellation.
 *
 * Applying an entry is deterministic. A range needs only one step in an entry, even if it commits thousands of changes.
 */

import { RANGES_MAX } from '../../lib/hash.ts'
import {
  checked,
  constant,
  decode,
  encode,
  hex,
  type Layout,
  lenientBool,
  list,
  mapped,
  struct,
  union,
  upTo,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'

/** Version of the rules for applying an entry. Every entry includes it. */
const RULES_VERSION = 1
const ACTORS_MAX = 100_000

/** The last committed change number of each actor, by the actor's start ID. */
export type CommitWatermarks = ReadonlyMap<string, number>

/**
 * In a commit, this value deletes an actor's mark, because the commit's other marks imply it, or because a
 * recovery has abandoned the marked changes.
 */
export const IMPLIED_MARK = 0

/**
 * Actor table of the value being encoded or decoded. The value refers to actors by index, and index 0 means no actor.
 */
const actorIndexByName = new Map<string, number>()
let actorNames: readonly string[] = []

const range = upTo(RANGES_MAX - 1)
const actor = mapped(
  checked(varuint, n => n < actorNames.length, 'an actor index is outside the actor table'),
  n => actorNames[n] as string,
  name => {
    if (!actorIndexByName.has(name)) actorIndexByName.set(name, actorIndexByName.size)
    return actorIndexByName.get(name) as number
  },
)
const marks = mapped(
  list(struct({ actor, n: varuint }), ACTORS_MAX),
  (all): CommitWatermarks => new Map(all.map(({ actor, n }) => [actor, n])),
  all => [...all].map(([actor, n]) => ({ actor, n })),
)

export const EPOCH_STEPS_LAYOUT = perRangeLayout(
  union('kind', {
    /** Succeeds only if the range's epoch equals `after`, so a delayed duplicate cannot depose the current holder. */
    acquire: { range, after: varuint, holder: actor },
    commit: { range, epoch: varuint, marks },
    /** A read-only check that the epoch is still current. */
    look: { range, epoch: varuint },
  }),
)
export type EpochStep = ValueOf<typeof EPOCH_STEPS_LAYOUT>[number]

export const EPOCH_RESULTS = perRangeLayout(
  struct({
    range,
    /** True if the step succeeded, now or earlier, and the requester holds the epoch. */
    ok: lenientBool,
    /** The range's current epoch. */
    epoch: varuint,
    /**
     * After a successful `acquire`, the last committed change number of each writer. The new owner must have these
     * changes before it starts.
     */
    marks,
  }),
)
export type EpochResult = ValueOf<typeof EPOCH_RESULTS>[number]

const SNAPSHOT_LAYOUT = perRangeLayout(struct({ range, epoch: varuint, holder: actor, marks }))

interface RangeEpoch {
  epoch: number
  holder: string
  readonly marks: Map<string, number>
}

const NO_WATERMARKS: CommitWatermarks = new Map()

export class Epochs {
  readonly #ranges = new Map<number, RangeEpoch>()

  /** Number of ranges that have an epoch. */
  get size(): number {
    return this.#ranges.size
  }

  /** Applies the steps of one log entry in order. */
  apply(steps: readonly EpochStep[]): EpochResult[] {
    return steps.map(step => this.#applyStep(step))
  }

  #applyStep(step: EpochStep): EpochResult {
    const { range, kind } = step
    const at = this.#ranges.get(range)
    if (kind === 'acquire') return this.#acquire(step, at)
    const ok = at !== undefined && at.epoch === step.epoch
    if (ok && kind === 'commit')
      for (const [actor, n] of step.marks) {
        if (n === IMPLIED_MARK) at.marks.delete(actor)
        else if (n > (at.marks.get(actor) ?? 0)) at.marks.set(actor, n)
      }
    return { range, ok, epoch: at?.epoch ?? 0, marks: NO_WATERMARKS }
  }

  #acquire(
    { range, after, holder }: EpochStep & { readonly kind: 'acquire' },
    at: RangeEpoch = { epoch: 0, holder: '', marks: new Map() },
  ): EpochResult {
    const isRepeated = at.epoch === after + 1 && at.holder === holder
    const ok = isRepeated || at.epoch === after
    if (ok) {
      at.epoch = after + 1
      at.holder = holder
      this.#ranges.set(range, at)
    }
    return { range, ok, epoch: at.epoch, marks: ok ? new Map(at.marks) : NO_WATERMARKS }
  }

  /** Revokes all epochs and advances them by `by`. Recovery uses this to skip epoch numbers that may have been lost. */
  revokeAll(by: number): void {
    for (const at of this.#ranges.values()) {
      at.epoch += by
      at.holder = ''
    }
  }

  /** Raises the epochs of the first `rangeCount` ranges to at least `epoch`, including the ranges that have none yet. */
  raiseAll(rangeCount: number, epoch: number): void {
    for (let range = 0; range < rangeCount; range++) {
      const at = this.#ranges.get(range) ?? { epoch, holder: '', marks: new Map() }
      this.#ranges.set(range, { ...at, epoch: Math.max(at.epoch, epoch) })
    }
  }

  encode(): Uint8Array {
    return encode(
      SNAPSHOT_LAYOUT,
      Array.from(this.#ranges, ([range, at]) => ({ range, ...at })),
    )
  }

  /** Restores the epochs from a Raft snapshot. Throws CorruptBytes. */
  static decode(bytes: Uint8Array): Epochs {
    const epochs = new Epochs()
    for (const { range, epoch, holder, marks } of decode(SNAPSHOT_LAYOUT, bytes))
      epochs.#ranges.set(range, { epoch, holder, marks: new Map(marks) })
    return epochs
  }
}

/** Layout with the rules version, the actor table and one item per range. */
function perRangeLayout<T>(item: Layout<T>): Layout<readonly T[]> {
  const head = struct(constant('rules', RULES_VERSION), { table: list(hex(8), ACTORS_MAX) })
  const items = list(item, RANGES_MAX)
  return {
    write(out, value) {
      actorIndexByName.clear()
      actorIndexByName.set('', 0)
      const bytes = encode(items, value)
      head.write(out, { table: [...actorIndexByName.keys()].slice(1) })
      out.bytes(bytes)
    },
    read(reader) {
      actorNames = ['', ...head.read(reader).table]
      return items.read(reader)
    },
  }
}

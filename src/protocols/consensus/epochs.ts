/**
 * Epochs: what the stores of a mesh agree on about strict tasks, by one Raft log. Each range has an epoch, held by one start of one
 * store: it alone acts for the strict tasks of the range. And it has marks: how far the changes of each actor are committed. The changes
 * themselves travel as ever, by the replication.
 *
 * - A change counts once enough stores have it, and a mark above it was accepted under the epoch at hand. So what a former holder
 *   could not mark has never counted: no run was begun by it, and no caller was told.
 * - A new holder begins once it has everything up to the marks. So it knows of each run that was begun, of each end and each cancel.
 *
 * All members apply the same entries, from this state alone. An entry of thousands of changes names each range once.
 */

import { RANGES_MAX } from '../../lib/hash.ts'
import {
  checked,
  constant,
  decode,
  encode,
  hex,
  isOne,
  type Layout,
  list,
  mapped,
  struct,
  union,
  upTo,
  type ValueOf,
  varuint,
} from '../../lib/layout.ts'

/** The rules that an entry is applied by: a later version's entries say another number. */
const RULES = 1
const ACTORS_MAX = 100_000

/** How far the changes of an actor are committed; actors by their start ids. */
export type Marks = ReadonlyMap<string, number>

/** The actors of the value that is being written or read, which names each once, in a table before it; the number 0 is nobody. */
const numbers = new Map<string, number>()
let names: readonly string[] = []

const range = upTo(RANGES_MAX - 1)
const actor = mapped(
  checked(varuint, n => n < names.length, 'an actor without a name'),
  n => names[n] as string,
  name => {
    if (!numbers.has(name)) numbers.set(name, numbers.size)
    return numbers.get(name) as number
  },
)
const marks = mapped(
  list(struct({ actor, n: varuint }), ACTORS_MAX),
  (all): Marks => new Map(all.map(({ actor, n }) => [actor, n])),
  all => [...all].map(([actor, n]) => ({ actor, n })),
)

export const STEPS = ofRanges(
  union('kind', {
    /** Only if the range is at the epoch `after`, as a late repetition must take nothing from its holder. */
    acquire: { range, after: varuint, holder: actor },
    commit: { range, epoch: varuint, marks },
    /** Changes nothing: is the epoch still held? */
    look: { range, epoch: varuint },
  }),
)
export type EpochStep = ValueOf<typeof STEPS>[number]

export const ANSWERS = ofRanges(
  struct({
    range,
    /** The step was carried out, or had been; the epoch is held. */
    ok: isOne,
    /** At which the range is now. */
    epoch: varuint,
    /** Of a range that was acquired: all that its new holder has to have. */
    marks,
  }),
)
export type EpochAnswer = ValueOf<typeof ANSWERS>[number]

const STATE = ofRanges(struct({ range, epoch: varuint, holder: actor, marks }))

interface RangeEpoch {
  epoch: number
  holder: string
  readonly marks: Map<string, number>
}

const NO_MARKS: Marks = new Map()

export class Epochs {
  readonly #ranges = new Map<number, RangeEpoch>()

  /** Ranges that have had an epoch. */
  get size(): number {
    return this.#ranges.size
  }

  /** Carries out the steps of an entry, in their order. */
  apply(steps: readonly EpochStep[]): EpochAnswer[] {
    return steps.map(step => this.#step(step))
  }

  #step(step: EpochStep): EpochAnswer {
    const { range, kind } = step
    const at = this.#ranges.get(range)
    if (kind === 'acquire') return this.#acquire(step, at)
    const ok = at !== undefined && at.epoch === step.epoch
    if (ok && kind === 'commit')
      for (const [actor, n] of step.marks) if (n > (at.marks.get(actor) ?? 0)) at.marks.set(actor, n)
    return { range, ok, epoch: at?.epoch ?? 0, marks: NO_MARKS }
  }

  #acquire(
    { range, after, holder }: EpochStep & { readonly kind: 'acquire' },
    at: RangeEpoch = { epoch: 0, holder: '', marks: new Map() },
  ): EpochAnswer {
    const isRepeated = at.epoch === after + 1 && at.holder === holder
    const ok = isRepeated || at.epoch === after
    if (ok) {
      at.epoch = after + 1
      at.holder = holder
      this.#ranges.set(range, at)
    }
    return { range, ok, epoch: at.epoch, marks: ok ? new Map(at.marks) : NO_MARKS }
  }

  /** Nobody holds an epoch any more, and the next ones are far above: some of them may have been lost. */
  renew(by: number): void {
    for (const at of this.#ranges.values()) {
      at.epoch += by
      at.holder = ''
    }
  }

  encode(): Uint8Array {
    return encode(
      STATE,
      Array.from(this.#ranges, ([range, at]) => ({ range, ...at })),
    )
  }

  /** Throws CorruptBytes. */
  static decode(bytes: Uint8Array): Epochs {
    const epochs = new Epochs()
    for (const { range, epoch, holder, marks } of decode(STATE, bytes))
      epochs.#ranges.set(range, { epoch, holder, marks: new Map(marks) })
    return epochs
  }
}

/** The rules, the table of actors, and an item for each range. */
function ofRanges<T>(item: Layout<T>): Layout<readonly T[]> {
  const head = struct(constant('rules', RULES), { table: list(hex(8), ACTORS_MAX) })
  const items = list(item, RANGES_MAX)
  return {
    write(out, value) {
      numbers.clear()
      numbers.set('', 0)
      const bytes = encode(items, value)
      head.write(out, { table: [...numbers.keys()].slice(1) })
      out.bytes(bytes)
    },
    read(reader) {
      names = ['', ...head.read(reader).table]
      return items.read(reader)
    },
  }
}

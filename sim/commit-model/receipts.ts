/**
 * A model of receipts, the records with which a target range remembers that it has already created a follow-up task.
 * Three successive owners (holders) of a source range deliver one strict follow-up to the target.
 *
 * Commits are atomic here, and the target is a single register, because protocol.ts checks that each range has one
 * linear history. The target may forget the follow-up's ID at any time. The parent run is strict, so it writes the
 * outbox entry once.
 */

import type { Model, Properties, Step } from './explore.ts'

export const RECEIPT_RULES = [
  'write-receipt',
  'commit-removal',
  'confirm-epoch',
  'verify-old-deliveries',
] as const

type ReceiptRule = (typeof RECEIPT_RULES)[number]
type OutboxEntryState = 'unwritten' | 'waiting' | 'removed'

interface State {
  /** The committed state of the outbox entry. */
  readonly outbox: OutboxEntryState
  /**
   * The outbox entry as each successive owner of the source range sees it, oldest first. Only the last owner is
   * current.
   */
  readonly holders: ReadonlyArray<OutboxEntryState | 'resigned'>
  /** A delivery in flight may arrive any number of times. */
  readonly isInFlight: boolean
  readonly receipt: 'none' | 'kept' | 'expiring' | 'dropped'
  readonly isRemembered: boolean
  readonly creations: number
}

const EPOCHS = 3

export const RECEIPT_PROPERTIES = {
  'a follow-up is created at most once': ({ creations }) => creations <= 1,
} satisfies Properties<State>

export function receiptModel(without?: ReceiptRule): Model<State> {
  return {
    initial: {
      outbox: 'unwritten',
      holders: [],
      isInFlight: false,
      receipt: 'none',
      isRemembered: false,
      creations: 0,
    },
    key: state => JSON.stringify(state),
    steps: state => [...sourceSteps(state, without), ...targetSteps(state, without)],
  }
}

function* sourceSteps(state: State, without?: ReceiptRule): Iterable<Step<State>> {
  const { holders, outbox, receipt, creations } = state
  if (holders.length < EPOCHS)
    yield [`holder ${holders.length + 1} begins its tenure`, { ...state, holders: [...holders, outbox] }]
  for (const [i, view] of holders.entries()) {
    if (view === 'resigned') continue
    const name = `holder ${i + 1}`
    const isCurrent = i === holders.length - 1
    yield [`${name} resigns`, { ...state, holders: holders.with(i, 'resigned') }]
    if (view === 'unwritten' && isCurrent)
      yield [
        `${name} commits the entry`,
        { ...state, outbox: 'waiting', holders: holders.with(i, 'waiting') },
      ]
    if (view !== 'waiting' && receipt === 'kept' && (isCurrent || without === 'confirm-epoch'))
      yield [`${name} answers that it has no entry`, { ...state, receipt: 'expiring' }]
    if (view !== 'waiting') continue
    yield [`${name} sends the follow-up`, { ...state, isInFlight: true }]
    if (creations === 0) continue
    const removed = { ...state, holders: holders.with(i, 'removed') }
    if (without === 'commit-removal') yield [`${name} removes the entry locally`, removed]
    else if (isCurrent) yield [`${name} commits the removal`, { ...removed, outbox: 'removed' }]
  }
}

function* targetSteps(state: State, without?: ReceiptRule): Iterable<Step<State>> {
  const { outbox, isInFlight, receipt, isRemembered, creations } = state
  // A delivery that arrives after its deduplication receipt was dropped is so old that the target first asks the source
  // whether it is still pending.
  const isVerified = outbox === 'waiting' || without === 'verify-old-deliveries'
  if (isInFlight) yield ['the deliveries in flight end', { ...state, isInFlight: false }]
  if (isRemembered) yield ['the target forgets the id', { ...state, isRemembered: false }]
  else if (isInFlight && (receipt === 'none' || (receipt === 'dropped' && isVerified))) {
    const created = { ...state, isRemembered: true, creations: creations + 1 }
    yield [
      'the target creates the task',
      without === 'write-receipt' ? created : { ...created, receipt: 'kept' },
    ]
  }

  if (receipt === 'expiring') yield ['the target drops the receipt', { ...state, receipt: 'dropped' }]
}

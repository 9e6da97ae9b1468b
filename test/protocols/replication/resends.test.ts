/**
 * Tests retransmission over a temporarily lossy link in a busy range. Once the loss ends, all earlier changes must
 * arrive within the maximum retransmission timeout plus the link delay.
 */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import type { ChangeBatch } from '../../../src/protocols/replication/change-batch.ts'
import type { ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import { REPLICATION_DEFAULTS } from '../../../src/protocols/replication/options.ts'
import { ChangeLog } from '../../../src/protocols/replication/range/change-log.ts'
import { OutgoingMessages } from '../../../src/protocols/replication/range/outgoing.ts'
import { PeerProgress } from '../../../src/protocols/replication/range/peer-progress.ts'
import type { Replica } from '../../../src/protocols/replication/range/replica.ts'
import { ResendBudget } from '../../../src/protocols/replication/range/resend-budget.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'

const [OWN, OTHER] = [0, 1]
const STEP_MS = 10
const TICK_MS = 50
/** The maximum timeout is two seconds, and a resend may be lost just before the link recovers. */
const ARRIVES_MS = 3000

interface Line {
  /** The probability per step of a write by the sender. `others` is the same for the receiver. */
  readonly own: number
  readonly others: number
  readonly loss: number
  readonly lossMs: number
  readonly delayMs: number
  readonly syncMs: number
}

/** An owner that pushes changes. Its log is never trimmed. */
class Sender {
  readonly peer = new PeerProgress()
  readonly #log = new ChangeLog(REPLICATION_DEFAULTS.log)
  readonly #outgoing: OutgoingMessages
  applied = VersionVector.EMPTY

  constructor(send: (message: ReplicationMessage) => void, resendBudget = new ResendBudget()) {
    const site = this
    const replica = {
      range: 0,
      role: 'owner',
      others: ['b'],
      log: this.#log,
      peer: () => this.peer,
      get applied() {
        return site.applied
      },
      get synced() {
        return site.applied
      },
      parts: {
        resendBudget,
        options: REPLICATION_DEFAULTS,
        host: { transport: { send: (_: string, message: ReplicationMessage) => send(message) } },
      },
    }
    this.#outgoing = new OutgoingMessages(replica as unknown as Replica)
    this.peer.confirmed = VersionVector.EMPTY
  }

  change(actor: number, n: number, now: number, bytes = 8): void {
    this.applied = this.applied.advance(actor, n)
    this.#log.write({ actor, n }, [], new Uint8Array(bytes))
    this.#log.seal()
    this.#outgoing.sendChanges('b', now)
  }

  confirmAll(now: number): void {
    this.#outgoing.onConfirmation('b', this.applied, now)
  }

  tick(now: number): void {
    this.#outgoing.tickPeers(now)
  }
}

function run(line: Line, float: () => number): number {
  let now = 0
  const due: Array<{ readonly at: number; readonly what: () => void }> = []
  const isLost = (): boolean => now < line.lossMs && float() < line.loss
  const later = (ms: number, what: () => void): void => void due.push({ at: now + ms, what })
  let has = VersionVector.EMPTY
  const sender = new Sender(message => {
    if (message.type !== 'append' || isLost()) return
    later(line.delayMs, () => take(message.batches))
  })
  const take = (batches: readonly ChangeBatch[]): void => {
    for (const { actor, n } of batches) if (has.of(actor) === n - 1) has = has.advance(actor, n)
    const vector = has
    later(line.syncMs, () => {
      if (!isLost())
        later(line.delayMs, () => sender.peer.onConfirmation(vector, now, REPLICATION_DEFAULTS.resendMs))
    })
  }
  const step = (): void => {
    now += STEP_MS
    for (const each of due.splice(0).toSorted((a, b) => a.at - b.at))
      if (each.at <= now) each.what()
      else due.push(each)
    if (float() < line.own) sender.change(OWN, sender.applied.of(OWN) + 1, now)
    // The receiver applies its own change immediately, and the sender receives it.
    if (float() < line.others && !isLost()) {
      const n = has.of(OTHER) + 1
      if (sender.applied.of(OTHER) === n - 1) {
        has = has.advance(OTHER, n)
        sender.change(OTHER, n, now)
        sender.peer.onConfirmation(has, now, REPLICATION_DEFAULTS.resendMs)
      }
    }
    if (now % TICK_MS === 0) sender.tick(now)
  }
  while (now < line.lossMs) step()
  const all = sender.applied
  const healedAt = now
  while (sender.peer.confirmed?.contains(all) !== true && now < healedAt + 60_000) step()
  return now - healedAt
}

test('lost changes arrive in time despite concurrent writes and confirmations', () => {
  let [worst, isBusy] = [0, 0]
  fc.assert(
    fc.property(
      fc.record({
        own: fc.double({ min: 0.01, max: 1, noNaN: true }),
        others: fc.double({ min: 0, max: 1, noNaN: true }),
        loss: fc.constantFrom(0.3, 0.9, 1),
        lossMs: fc.integer({ min: 10, max: 3000 }),
        delayMs: fc.integer({ min: 0, max: 100 }),
        syncMs: fc.integer({ min: 0, max: 50 }),
      }),
      fc.infiniteStream(fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true })),
      (line, chance) => {
        const tookMs = run(line, () => chance.next().value as number)
        worst = Math.max(worst, tookMs)
        if (line.own > 0.3) isBusy++
        expect(tookMs).toBeLessThanOrEqual(ARRIVES_MS)
      },
    ),
    { seed: 20_261_128, numRuns: 200 },
  )
  expect(isBusy).toBeGreaterThan(50)
  expect(worst).toBeGreaterThan(100)
})

/** Returns the bytes that 100 ranges retransmit within four seconds, after each has sent 30 KB without a confirmation. */
function retransmittedBytes(confirmsRetransmissions: boolean): number {
  const budget = new ResendBudget()
  let [now, bytes] = [0, 0]
  const received: Sender[] = []
  const senders = Array.from({ length: 100 }, () => {
    const sender = new Sender(message => {
      if (now === 0 || message.type !== 'append') return
      bytes += 30_000
      received.push(sender)
    }, budget)
    sender.change(OWN, 1, now, 30_000)
    return sender
  })
  for (; now <= 4000; now += TICK_MS) {
    if (confirmsRetransmissions) for (const sender of received.splice(0)) sender.confirmAll(now)
    for (const sender of senders) sender.tick(now)
  }
  return bytes
}

test('a slow peer receives few duplicates, although all ranges time out', () => {
  expect(retransmittedBytes(false)).toBeGreaterThan(0)
  expect(retransmittedBytes(false)).toBeLessThan(450_000)
})

test('a peer that has lost the changes of all ranges soon receives each of them again', () => {
  expect(retransmittedBytes(true)).toBe(3_000_000)
})

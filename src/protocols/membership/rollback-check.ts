/**
 * Detects a member whose data was restored from an old copy. Such a member would reuse dots for different changes.
 * Peers remember each member's highest boot, its start ID and its highest synced journal sequence number. A restored
 * member reuses a boot number or has a shorter journal.
 *
 * Invariant: no peer accepts two starts with the same boot number, or a start behind the journal position that it
 * remembers.
 *
 * The check uses the journal position at startup, because a restored member eventually passes the remembered position.
 * A member also lists its earlier starts, because it could reach an unused boot number by restarting in isolation.
 */

export interface StartHistory {
  readonly boot: number
  readonly startId: string
  /** The highest synced journal sequence that the store has reported. */
  readonly journalSeq: number
}

export interface StartClaim {
  readonly boot: number
  readonly startId: string
  /** The journal's synced sequence when this boot began. */
  readonly startSeq: number
  /** The journal's current synced sequence number. */
  readonly journalSeq: number
  /** The member's most recent earlier starts. */
  readonly starts: readonly { readonly boot: number; readonly startId: string }[]
}

type RollbackCheckResult =
  | { readonly ok: true; readonly memory: StartHistory; readonly changed: boolean }
  | { readonly ok: false; readonly why: string }

/** Checks a claimed start against the member's known history. If it is valid, returns the updated history. */
export function checkRollback(memory: StartHistory | undefined, claim: StartClaim): RollbackCheckResult {
  const { boot, startId, startSeq, journalSeq } = claim
  if (memory === undefined) return { ok: true, memory: { boot, startId, journalSeq }, changed: true }
  if (boot < memory.boot)
    return {
      ok: false,
      why: `this node's data is an outdated copy: it records ${boot} startups, but the mesh has seen ${memory.boot}`,
    }
  if (boot === memory.boot) {
    if (startId !== memory.startId) {
      return { ok: false, why: "a node was already started from another copy of this node's data" }
    }
    if (journalSeq <= memory.journalSeq) return { ok: true, memory, changed: false }
    return { ok: true, memory: { boot, startId, journalSeq }, changed: true }
  }
  if (startSeq < memory.journalSeq) {
    return {
      ok: false,
      why: `this node's data is missing recent writes: it ends at write ${startSeq}, but the node had already saved write ${memory.journalSeq}`,
    }
  }
  const claimedStart = claim.starts.find(start => start.boot === memory.boot)
  if (claimedStart !== undefined && claimedStart.startId !== memory.startId) {
    return {
      ok: false,
      why: `this node's data is a different copy from the one that the mesh last saw, at startup number ${claimedStart.boot}`,
    }
  }
  return {
    ok: true,
    memory: { boot, startId, journalSeq: Math.max(journalSeq, memory.journalSeq) },
    changed: true,
  }
}

/** Updates the history with the sequence number from a ping. Lower numbers and other boots are ignored. */
export function withJournalSeq(memory: StartHistory, boot: number, journalSeq: number): StartHistory {
  return boot !== memory.boot || journalSeq <= memory.journalSeq ? memory : { ...memory, journalSeq }
}

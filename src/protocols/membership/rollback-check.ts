/**
 * The rollback check: peers remember of each store, to detect one that has lost its latest data, the highest boot with its start
 * id, and the highest synced journal sequence. A restored disk image starts with a boot that was used before, or with a
 * shorter journal than the store had: its dots would name two changes.
 *
 * Invariant: of two starts of one data directory under the same boot, or a start behind what its store had synced, no peer
 * accepts both.
 *
 * The sequence is compared as of the *start*, as a restored store that goes on for a while outgrows the remembered one. A
 * start names the starts before it, as a restored store may start once without being seen, and then has a boot that no peer
 * knows.
 */

export interface StoreMemory {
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
  /** The current one. */
  readonly journalSeq: number
  /** Earlier starts, the latest ones. */
  readonly starts: readonly { readonly boot: number; readonly startId: string }[]
}

type StartVerdict =
  | { readonly ok: true; readonly memory: StoreMemory; readonly changed: boolean }
  | { readonly ok: false; readonly why: string }

/** Checks a start against the memory, and gives the new memory. */
export function checkRollback(memory: StoreMemory | undefined, claim: StartClaim): StartVerdict {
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
  const told = claim.starts.find(start => start.boot === memory.boot)
  if (told !== undefined && told.startId !== memory.startId) {
    return {
      ok: false,
      why: `this node's data is a different copy from the one that the mesh last saw, at startup number ${told.boot}`,
    }
  }
  return {
    ok: true,
    memory: { boot, startId, journalSeq: Math.max(journalSeq, memory.journalSeq) },
    changed: true,
  }
}

/** Takes the journal sequence of a ping: it can only raise that of the same boot. */
export function withSequence(memory: StoreMemory, boot: number, journalSeq: number): StoreMemory {
  return boot !== memory.boot || journalSeq <= memory.journalSeq ? memory : { ...memory, journalSeq }
}

/**
 * The head of a slot: the one record that each write sets, from the version that its holder knows. Whoever takes the slot sets it as well, so no
 * write of an earlier holder happens after that.
 *
 * A batch that is too large for one step is an intent first: it is staged in pieces, and has happened once the head names them. Its parts follow, and
 * whoever finds an intent finishes it. Each of these steps sets the head too. So a holder that stood still in the middle, while the next one finished
 * that intent and went on, changes nothing with the parts that it had left.
 *
 *   version   the epoch, the number of the step and the mark of the last write, with a space between them
 *   body      empty, or the number of staged pieces, in digits; each piece has its number for a key, and together they are the parts (parts.ts)
 */

import { CarillonError } from '../../../../errors.ts'
import { fromLatin1, readable, toLatin1 } from '../../../../lib/bytes.ts'
import type { Lease } from '../lease.ts'
import type { Part, RecordDriver, RecordName } from './driver.ts'
import { callsOf, decodeParts, encodeParts, keysIn, piecesOf, valuesOf } from './parts.ts'

const NO_INTENT = new Uint8Array(0)

interface Version {
  /** Undefined: there is no head yet. */
  readonly text: string | undefined
  readonly epoch: number
  readonly step: number
  readonly mark: string
}

export class Head {
  readonly #driver: RecordDriver
  readonly #lease: Lease
  readonly #name: RecordName
  /** As this holder has set it. */
  #version = versionIn(undefined)

  constructor(driver: RecordDriver, lease: Lease) {
    this.#driver = driver
    this.#lease = lease
    this.#name = { kind: 'head', id: lease.slot }
  }

  get mark(): string {
    return this.#version.mark
  }

  /** The mark that the database has; undefined: it has lost what this holder did, or another one has come. */
  async markThere(): Promise<string | undefined> {
    const { step } = this.#version
    const there = versionIn((await this.#driver.record(this.#name))?.version)
    return there.step >= step && there.epoch <= Number(this.#lease.epoch) ? there.mark : undefined
  }

  /** From here on nothing that was sent before has an effect, and no batch is there in part. Rejects with STORE_LOCKED if another has the slot. */
  async take(): Promise<void> {
    for (;;) {
      const found = await this.#driver.record(this.#name)
      const version = versionIn(found?.version)
      // The lease says whether that is a later holder's, or has itself gone back.
      if (version.epoch > Number(this.#lease.epoch)) await this.#lease.raiseEpoch()
      else if (await this.#takeFrom(version, found?.body ?? NO_INTENT)) return
    }
  }

  /** False: the head is another one. The batch may have happened, and may be there in part. */
  async write(mark: string, parts: readonly Part[]): Promise<boolean> {
    const { limits } = this.#driver
    if (callsOf(parts, limits).length <= 1) return this.#set(mark, NO_INTENT, parts)
    const staged = piecesOf(encodeParts(parts), limits.valueBytes).map(
      (value, at): Part => ({ type: 'put', area: 'intent', key: digitsOf(at), value }),
    )
    const intent = digitsOf(staged.length)
    return (
      (await this.#carryOut(staged, NO_INTENT)) &&
      (await this.#set(mark, intent, [])) &&
      (await this.#carryOut(parts, intent)) &&
      this.#sweep(staged.map((_, at) => digitsOf(at)))
    )
  }

  async #takeFrom(version: Version, intent: Uint8Array): Promise<boolean> {
    if (!(await this.#set(version.mark, intent, [], version))) return false
    if (intent.length > 0) {
      const parts = await this.#partsOf(intent)
      if (parts === undefined || !(await this.#carryOut(parts, intent))) return false
    }
    return this.#sweep(await keysIn(this.#driver, this.#name.id, 'intent'))
  }

  /** Undefined: the head is another one, whose holder may have deleted the pieces, or staged others. */
  async #partsOf(intent: Uint8Array): Promise<Part[] | undefined> {
    const keys = Array.from({ length: Number(toLatin1(intent)) }, (_, at) => digitsOf(at))
    const pieces = await valuesOf(this.#driver, this.#name.id, 'intent', keys)
    if ((await this.#driver.record(this.#name))?.version !== this.#version.text) return undefined
    const isWhole = pieces.length > 0 && pieces.every(piece => piece !== undefined)
    const parts = isWhole ? readable(() => decodeParts(Buffer.concat(pieces))) : undefined
    if (parts !== undefined) return parts
    throw new CarillonError(
      'STORE_CORRUPT',
      `Storage error at ${this.#driver.name}: the last write batch is unreadable. Restore the database from a backup.`,
    )
  }

  /** The intent goes with the first of its pieces. */
  #sweep(keys: readonly Uint8Array[]): Promise<boolean> {
    return this.#carryOut(
      keys.map(key => ({ type: 'del', area: 'intent', key })),
      NO_INTENT,
    )
  }

  /** `intent`: what the head names meanwhile. */
  async #carryOut(parts: readonly Part[], intent: Uint8Array): Promise<boolean> {
    for (const call of callsOf(parts, this.#driver.limits))
      if (!(await this.#set(this.mark, intent, call))) return false
    return true
  }

  async #set(
    mark: string,
    body: Uint8Array,
    parts: readonly Part[],
    before = this.#version,
  ): Promise<boolean> {
    const { epoch } = this.#lease
    // Also above those that a server has lost.
    const step = Math.max(before.step, this.#version.step) + 1
    const text = `${epoch} ${step} ${mark}`
    if (!(await this.#driver.swap(this.#name, before.text, { version: text, body }, parts))) return false
    this.#version = { text, epoch: Number(epoch), step, mark }
    return true
  }
}

function versionIn(text: string | undefined): Version {
  const [epoch = 0, step = 0, ...mark] = text?.split(' ') ?? []
  return { text, epoch: Number(epoch), step: Number(step), mark: mark.join(' ') }
}

function digitsOf(number: number): Uint8Array {
  return fromLatin1(String(number))
}

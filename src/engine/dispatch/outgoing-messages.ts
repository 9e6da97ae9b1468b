/** Buffers the messages that one turn produces for a worker. A run that ends within the turn is never sent. */

import { ByteWriter } from '../../lib/bytes.ts'
import { type AttemptReattachment, writeResume } from '../../model/wire/attempt-reconciliation.ts'
import { ITEMS_PER_MESSAGE_MAX, MESSAGE } from '../../model/wire/frame.ts'
import { writeAnnotation } from '../../model/wire/run-annotations.ts'
import { ABORT_REASONS, type AbortReason, type Hello } from '../../model/wire/worker-protocol.ts'
import type { DueRun } from './due-run.ts'

/** A new `runs` message is started when the current one reaches this size. */
const RUNS_MESSAGE_BYTES_MAX = 1024 * 1024

/** The fields of an `Attempt` (worker-connection.ts) that its messages need. */
interface OutgoingAttempt<R> {
  readonly run: R
  readonly handle: number
  readonly endedLabel: string | undefined
  readonly resume: AttemptReattachment | undefined
  messageOffset: number
  isSent: boolean
}

export interface RunWriter<R> {
  /** Appends the run's protocol message to `out`. */
  write(run: R, out: ByteWriter, handle: number, handler: number): void
  /** Returns the run's computed costs as JSON, if their rate tokens have been taken. */
  paidCostsOf(run: R): string | undefined
  /** Returns the time before which the run must start, in epoch ms. */
  startByOf(run: R): number | undefined
}

export class OutgoingMessages<R extends DueRun> {
  readonly #host: RunWriter<R>
  /** The attempts dispatched in this turn. `#messages` holds their encoded messages in the same order. */
  #unsentAttempts: Array<OutgoingAttempt<R>> = []
  readonly #messages = new ByteWriter(4096)
  #aborts: Array<{ readonly handle: number; readonly reason: AbortReason }> = []
  /** The aborted attempts whose steps can no longer reach their owners. The worker learns of them after the aborts. */
  #abandoned: number[] = []
  /** Step updates, cost queries and attempt reconciliation messages. */
  readonly updates = new ByteWriter(1024)

  constructor(host: RunWriter<R>) {
    this.#host = host
  }

  addRun(attempt: OutgoingAttempt<R>, handler: number): void {
    attempt.messageOffset = this.#messages.position
    this.#host.write(attempt.run, this.#messages, attempt.handle, handler)
    this.#unsentAttempts.push(attempt)
  }

  addAbort(handle: number, reason: AbortReason): void {
    this.#aborts.push({ handle, reason })
  }

  addAbandoned(handle: number): void {
    this.#abandoned.push(handle)
  }

  clear(): void {
    this.#unsentAttempts = []
    this.#messages.reset()
    this.updates.reset()
    this.#aborts = []
    this.#abandoned = []
  }

  /** Appends this turn's runs, step updates and aborts. `out` borrows the runs until the next run is dispatched. */
  take(out: ByteWriter, hello: Hello): void {
    if (this.#unsentAttempts.length > 0) {
      if (hello.traces === true) this.#writeTraces(out)
      this.#writeAnnotations(out, hello)
      this.#writeResumes(out)
      this.#writeRuns(out)
    }
    if (this.updates.position > 0) {
      out.bytes(this.updates.view())
      this.updates.reset()
    }
    if (this.#aborts.length + this.#abandoned.length === 0) return
    for (const { handle, reason } of this.#aborts) {
      out.u8(MESSAGE.abort)
      out.varuint(handle)
      out.u8(ABORT_REASONS.indexOf(reason))
    }
    for (const handle of this.#abandoned) {
      out.u8(MESSAGE.left)
      out.varuint(handle)
    }
    this.#aborts = []
    this.#abandoned = []
  }

  #writeTraces(out: ByteWriter): void {
    for (const { run, handle, endedLabel } of this.#unsentAttempts) {
      const trace = endedLabel === undefined ? run.trace : undefined
      if (trace === undefined) continue
      out.u8(MESSAGE.trace)
      out.varuint(handle)
      out.ascii(trace)
    }
  }

  #writeAnnotations(out: ByteWriter, { tenants, meta, rounds, costs }: Hello): void {
    for (const { run, handle, endedLabel } of this.#unsentAttempts) {
      if (endedLabel !== undefined) continue
      if (tenants) writeAnnotation(out, MESSAGE.tenant, handle, run.reportedTenant)
      if (meta) writeAnnotation(out, MESSAGE.meta, handle, run.meta)
      if (rounds && run.earlierAttempts)
        writeAnnotation(out, MESSAGE.earlierAttempts, handle, String(run.earlierAttempts))
      if (rounds) writeAnnotation(out, MESSAGE.startBy, handle, this.#host.startByOf(run)?.toString())
      if (costs) writeAnnotation(out, MESSAGE.paidCosts, handle, this.#host.paidCostsOf(run))
    }
  }

  #writeResumes(out: ByteWriter): void {
    for (const { handle, endedLabel, resume } of this.#unsentAttempts)
      if (endedLabel === undefined && resume !== undefined) writeResume(out, handle, resume)
  }

  #writeRuns(out: ByteWriter): void {
    const starting = this.#unsentAttempts
    const end = this.#messages.position
    const bytes = this.#messages.view()
    for (let first = 0; first < starting.length; ) {
      const from = (starting[first] as OutgoingAttempt<R>).messageOffset
      let next = first
      let dropped = 0
      let to = from
      while (
        next < starting.length &&
        next - first < ITEMS_PER_MESSAGE_MAX &&
        to - from < RUNS_MESSAGE_BYTES_MAX
      ) {
        const attempt = starting[next] as OutgoingAttempt<R>
        if (attempt.endedLabel === undefined) attempt.isSent = true
        else dropped++
        to = starting[++next]?.messageOffset ?? end
      }
      if (next - first > dropped) {
        out.u8(MESSAGE.runs)
        out.varuint(next - first - dropped)
        if (dropped === 0) out.borrow(bytes.subarray(from, to))
        else for (let i = first; i < next; i++) this.#writeUnlessEnded(out, bytes, i, end)
      }
      first = next
    }
    this.#unsentAttempts = []
    this.#messages.reset()
  }

  #writeUnlessEnded(out: ByteWriter, bytes: Uint8Array, at: number, end: number): void {
    const attempt = this.#unsentAttempts[at] as OutgoingAttempt<R>
    if (attempt.endedLabel === undefined)
      out.slice(bytes, attempt.messageOffset, this.#unsentAttempts[at + 1]?.messageOffset ?? end)
  }
}

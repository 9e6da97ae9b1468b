/**
 * A client's connection to one engine process. It numbers the calls, and reports either the response or the loss of the
 * connection for each. It also delivers responses that arrive after the caller's timeout.
 */

import type { CallRequest, CallResponses } from '../../../src/model/wire/calls.ts'
import type { WorkerChannel } from '../../../src/ports/worker-channel.ts'
import { CallFailed, encodeCall, readFrame } from '../../frames.ts'
import type { SimulatedProcess } from '../../process.ts'

/** The part of a node that clients and workers use. */
export interface TaskNode {
  readonly number: number
  readonly name: string
  /** The incarnation number of the process that accepts calls, or undefined if none does. */
  readonly life: number | undefined
  /** Opens a channel from `process` to the node's engine. Returns undefined if the engine is not ready. */
  attach(process: SimulatedProcess, direct: boolean): WorkerChannel | undefined
  /** The node's wall clock. */
  wallNow(): number
  /** Returns the number of the node that owns the task, according to this node's view. */
  ownerOf(id: string): number | undefined
}

export interface Reply {
  /** A status or error for each item of the request. */
  readonly results: ReadonlyArray<string | CallFailed>
  readonly answer: Record<string, unknown> | undefined
}

interface PendingCall {
  readonly answered: (reply: Reply) => void
  readonly lost: () => void
}

export class EngineLink {
  readonly node: TaskNode
  readonly life: number
  readonly #channel: WorkerChannel
  readonly #pendingCalls = new Map<number, PendingCall>()
  #nextCallId = 1
  #isOpen = true

  constructor(node: TaskNode, channel: WorkerChannel, fault: (text: string) => void) {
    this.node = node
    this.life = node.life as number
    this.#channel = channel
    const unexpected = (what: string) => (): void => fault(`a client of ${node.name} got ${what}`)
    channel.start({
      frame: bytes =>
        readFrame(bytes, {
          scheduled: (call, results) => this.#deliverReply(call, { results, answer: undefined }, fault),
          answered: (call, answer) => {
            const failed = answer instanceof CallFailed
            this.#deliverReply(
              call,
              { results: [failed ? answer : 'done'], answer: failed ? undefined : answer },
              fault,
            )
          },
          run: unexpected('a run'),
          abort: unexpected('an abort'),
          event: () => {},
          unknown: type => fault(`a client of ${node.name} got an unknown message ${type}`),
        }),
      closed: () => this.#onClosed(),
    })
  }

  /** Whether the link is usable, and the node has not restarted since it was opened. */
  get isOpen(): boolean {
    return this.#isOpen && this.node.life === this.life
  }

  send(bytes: (call: number) => Uint8Array, waiting: PendingCall): void {
    const call = this.#nextCallId++
    this.#pendingCalls.set(call, waiting)
    this.#channel.send(bytes(call))
  }

  /** Makes a call. Resolves with undefined if the call is rejected or the connection is lost. */
  query<M extends keyof CallResponses>(
    request: CallRequest & { readonly method: M },
  ): Promise<CallResponses[M] | undefined> {
    return new Promise(resolve =>
      this.send(call => encodeCall(call, request), {
        answered: ({ answer }) => resolve(answer as CallResponses[M] | undefined),
        lost: () => resolve(undefined),
      }),
    )
  }

  /** Marks the link as unusable for new calls. Responses in flight are still delivered. */
  abandon(): void {
    this.#isOpen = false
  }

  /** Closes the link and discards responses in flight. */
  close(): void {
    this.#isOpen = false
    this.#channel.close()
  }

  #deliverReply(call: number, reply: Reply, fault: (text: string) => void): void {
    const waiting = this.#pendingCalls.get(call)
    if (waiting === undefined) return fault(`an answer to call ${call}, which nobody made`)
    this.#pendingCalls.delete(call)
    waiting.answered(reply)
  }

  #onClosed(): void {
    this.#isOpen = false
    const waiting = [...this.#pendingCalls.values()]
    this.#pendingCalls.clear()
    for (const { lost } of waiting) lost()
  }
}

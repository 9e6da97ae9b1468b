/**
 * EngineLink: the channel of a client to one engine of a mesh, for the life of that engine's process. It numbers calls and
 * delivers each answer, or the loss of the channel; answers after the caller's patience are delivered, too.
 */

import type { CallAnswers, CallRequest } from '../../../src/model/wire/calls.ts'
import type { WorkerChannel } from '../../../src/ports/worker-channel.ts'
import { CallFailed, callBytes, readFrame } from '../../frames.ts'
import type { SimulatedProcess } from '../../process.ts'

/** The part of a node that clients and workers use. */
export interface TaskNode {
  readonly number: number
  readonly name: string
  /** The life of its process that takes calls now; undefined: none does. */
  readonly life: number | undefined
  /** A channel between its engine and this process; undefined: it takes no connections. */
  attach(process: SimulatedProcess, direct: boolean): WorkerChannel | undefined
  /** The node's wall clock. */
  wallNow(): number
  /** The number of the node that it holds for the owner of the id. */
  ownerOf(id: string): number | undefined
}

export interface Reply {
  /** One for each item. */
  readonly results: ReadonlyArray<string | CallFailed>
  readonly answer: Record<string, unknown> | undefined
}

interface Waiting {
  readonly answered: (reply: Reply) => void
  readonly lost: () => void
}

export class EngineLink {
  readonly node: TaskNode
  readonly life: number
  readonly #channel: WorkerChannel
  readonly #waiting = new Map<number, Waiting>()
  #nextCall = 1
  #isOpen = true

  constructor(node: TaskNode, channel: WorkerChannel, fault: (text: string) => void) {
    this.node = node
    this.life = node.life as number
    this.#channel = channel
    const stray = (what: string) => (): void => fault(`a client of ${node.name} got ${what}`)
    channel.start({
      frame: bytes =>
        readFrame(bytes, {
          scheduled: (call, results) => this.#bring(call, { results, answer: undefined }, fault),
          answered: (call, answer) => {
            const failed = answer instanceof CallFailed
            this.#bring(
              call,
              { results: [failed ? answer : 'done'], answer: failed ? undefined : answer },
              fault,
            )
          },
          run: stray('a run'),
          abort: stray('an abort'),
          event: () => {},
          unknown: type => fault(`a client of ${node.name} got an unknown message ${type}`),
        }),
      closed: () => this.#closed(),
    })
  }

  /** It leads to the process that runs there now. */
  get isOpen(): boolean {
    return this.#isOpen && this.node.life === this.life
  }

  send(bytes: (call: number) => Uint8Array, waiting: Waiting): void {
    const call = this.#nextCall++
    this.#waiting.set(call, waiting)
    this.#channel.send(bytes(call))
  }

  /** The answer; undefined if the call was refused, or the channel lost. */
  ask<M extends keyof CallAnswers>(
    request: CallRequest & { readonly method: M },
  ): Promise<CallAnswers[M] | undefined> {
    return new Promise(resolve =>
      this.send(call => callBytes(call, request), {
        answered: ({ answer }) => resolve(answer as CallAnswers[M] | undefined),
        lost: () => resolve(undefined),
      }),
    )
  }

  /** No further calls; answers under way are still delivered. */
  abandon(): void {
    this.#isOpen = false
  }

  /** Answers under way are no longer delivered. */
  close(): void {
    this.#isOpen = false
    this.#channel.close()
  }

  #bring(call: number, reply: Reply, fault: (text: string) => void): void {
    const waiting = this.#waiting.get(call)
    if (waiting === undefined) return fault(`an answer to call ${call}, which nobody made`)
    this.#waiting.delete(call)
    waiting.answered(reply)
  }

  #closed(): void {
    this.#isOpen = false
    const waiting = [...this.#waiting.values()]
    this.#waiting.clear()
    for (const { lost } of waiting) lost()
  }
}

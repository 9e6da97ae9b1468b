/**
 * Processes a range's messages sequentially. Applying a change or a copied record usually requires reading the local
 * record from disk, and later messages wait for that read. Consecutive appends share one read.
 *
 * The queue is bounded. It drops excess messages, which senders retransmit. It always has room for one chunk of a copy,
 * because a chunk is sent only once per connection. Deleting the range discards both the queued messages and those that
 * wait for a read.
 */

import type { AppendMessage, ReplicationMessage } from '../messages.ts'

export interface MessageQueueOptions {
  /** Maximum queued messages per range. A higher value uses more memory but causes fewer retransmissions. */
  readonly messagesMax: number
  readonly bytesMax: number
}

export interface ReceivedMessage<M extends ReplicationMessage = ReplicationMessage> {
  readonly from: string
  readonly message: M
}

export interface MessageHandler {
  /** Handles the appends in order, then calls `done`, possibly synchronously. */
  handleAppends(appends: readonly ReceivedMessage<AppendMessage>[], done: () => void): void
  handle(received: ReceivedMessage, done: () => void): void
  /** Flushes output after an asynchronous read has completed. */
  endTurn(): void
}

export class MessageQueue {
  readonly #options: MessageQueueOptions
  readonly #handler: MessageHandler
  #queuedMessages: ReceivedMessage[] = []
  #bytes = 0
  #isBusy = false
  #generation = 0

  constructor(options: MessageQueueOptions, handler: MessageHandler) {
    this.#options = options
    this.#handler = handler
  }

  /** True while a message is waiting for a disk read. */
  get isBusy(): boolean {
    return this.#isBusy
  }

  receive(received: ReceivedMessage): void {
    const { messagesMax, bytesMax } = this.#options
    const bytes = bytesOf(received.message)
    const isFull = this.#queuedMessages.length >= messagesMax || this.#bytes + bytes > bytesMax
    const isOnlyChunk = isChunk(received) && !this.#queuedMessages.some(isChunk)
    if (isFull && this.#queuedMessages.length > 0 && !isOnlyChunk) return
    this.#queuedMessages.push(received)
    this.#bytes += bytes
    this.#drain()
  }

  clear(): void {
    this.#generation++
    this.#queuedMessages = []
    this.#bytes = 0
    this.#isBusy = false
  }

  #drain(): void {
    while (!this.#isBusy && this.#queuedMessages.length > 0) {
      this.#isBusy = true
      const generation = this.#generation
      let isAsync = false
      const done = (): void => {
        if (generation !== this.#generation) return
        this.#isBusy = false
        if (!isAsync) return
        this.#drain()
        this.#handler.endTurn()
      }
      const [first] = this.#queuedMessages as [ReceivedMessage]
      if (first.message.type === 'append') this.#handler.handleAppends(this.#takeAppends(), done)
      else this.#handler.handle(this.#shift(1)[0] as ReceivedMessage, done)
      isAsync = true
    }
  }

  #takeAppends(): ReceivedMessage<AppendMessage>[] {
    const other = this.#queuedMessages.findIndex(({ message }) => message.type !== 'append')
    return this.#shift(other < 0 ? this.#queuedMessages.length : other) as ReceivedMessage<AppendMessage>[]
  }

  #shift(count: number): ReceivedMessage[] {
    const taken = this.#queuedMessages.slice(0, count)
    this.#queuedMessages = this.#queuedMessages.slice(count)
    for (const { message } of taken) this.#bytes -= bytesOf(message)
    return taken
  }
}

function isChunk({ message }: ReceivedMessage): boolean {
  return message.type === 'copy-chunk'
}

function bytesOf(message: ReplicationMessage): number {
  if (message.type === 'append') return message.batches.reduce((sum, { bytes }) => sum + bytes.length, 0)
  if (message.type === 'copy-chunk') return message.records.reduce((sum, { length }) => sum + length, 0)
  return 0
}

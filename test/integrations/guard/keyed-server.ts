/**
 * An HTTP server that implements the IETF Idempotency-Key draft. Each key has one effect and a stored response. The
 * server responds with 409 while the first request is in flight, and with 422 if a key is reused with another body.
 * Tests can script one network or proxy fault per request.
 */

import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'

export type Fault =
  | 'none'
  /** The request is lost. */
  | 'cut before'
  /** The request executes, but the response is lost. */
  | 'cut after'
  /** The request executes, and the connection stays open without a response. */
  | 'silent'
  /** The request executes after a delay. Its key is in flight until then. */
  | 'slow'
  | 'too many'
  | 'conflict'
  | 'proxy'

export interface Asked {
  readonly key: string
  readonly fence: string | undefined
  readonly body: string
}

export class KeyedServer {
  readonly url: string
  /** All requests in arrival order. */
  readonly asked: Asked[] = []
  /** The key and body of each executed request. */
  readonly effects: Array<readonly [key: string, body: string]> = []
  readonly #faults = new Map<string, Fault[]>()
  /** The body and completion state of the first request for each key. */
  readonly #answers = new Map<string, { readonly body: string; isDone: boolean }>()
  readonly #server: ReturnType<typeof createServer>
  /** Sent with 429. */
  retryAfter = '0'

  private constructor(server: ReturnType<typeof createServer>) {
    this.#server = server
    this.url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/charges`
    server.on('request', (request, response) => void this.#answer(request, response))
  }

  static async start(): Promise<KeyedServer> {
    const server = createServer()
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
    return new KeyedServer(server)
  }

  /** Sets the faults for successive requests with this key. Later requests have no fault. */
  plan(key: string, faults: readonly Fault[]): void {
    this.#faults.set(key, [...faults])
  }

  async stop(): Promise<void> {
    this.#server.close()
    this.#server.closeAllConnections()
    await once(this.#server, 'close')
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = (await buffer(request)).toString('latin1')
    const key = String(request.headers['idempotency-key'])
    this.asked.push({ key, fence: request.headers['fencing-token'] as string | undefined, body })
    const fault = this.#faults.get(key)?.shift() ?? 'none'
    if (fault === 'cut before') return void request.socket.destroy()
    if (fault === 'too many') return end(response, 429, { 'retry-after': this.retryAfter })
    if (fault === 'conflict') return end(response, 409)
    const before = this.#answers.get(key)
    if (before !== undefined && before.body !== body) return end(response, 422)
    if (before?.isDone === false) return end(response, 409)
    if (before === undefined) {
      const made = { body, isDone: fault !== 'slow' }
      this.#answers.set(key, made)
      this.effects.push([key, body])
      if (fault === 'slow') {
        setTimeout(() => {
          made.isDone = true
        }, 300)
        return void request.socket.destroy()
      }
    }
    if (fault === 'cut after') return void request.socket.destroy()
    if (fault === 'proxy') return end(response, 502)
    if (fault !== 'silent') end(response, 201)
  }
}

function end(response: ServerResponse, status: number, headers: Record<string, string> = {}): void {
  response.writeHead(status, headers).end(String(status))
}

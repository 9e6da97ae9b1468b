/**
 * A proxy to a local server that can reset connections, drop responses, delay requests or silently drop all traffic.
 */

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'

export class TcpProxy {
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  #forgotten = new WeakSet<Socket>()
  /** Whether server responses are dropped. */
  isMute = false
  /** Whether new connections are closed immediately. */
  isClosed = false
  /** The port to which new connections go. */
  target: number
  /** The open client-side sockets. */
  readonly #near = new Set<Socket>()
  connectionsMax = 0
  /** The delayed writes in order, or undefined if traffic is not being held. */
  #held: Array<() => void> | undefined
  /** The text that starts a hold, and the queue for that hold. */
  #heldFrom: { readonly text: string; readonly held: Array<() => void> } | undefined

  private constructor(target: number, delayMs: number) {
    this.target = target
    this.#server = createServer({ noDelay: true }, near => {
      if (this.isClosed) return void near.destroy()
      const far = connect({ port: this.target, host: '127.0.0.1', noDelay: true })
      this.#near.add(near)
      for (const event of ['end', 'error', 'close']) near.once(event, () => this.#near.delete(near))
      // Count on first data, because a new connection can be seen before the close of the connection that it replaces.
      // That close can be in the same poll as the data, in either order, if the old connection had unread bytes.
      near.once('data', () =>
        setImmediate(() => {
          this.connectionsMax = Math.max(this.connectionsMax, this.#near.size)
        }),
      )
      for (const [socket, other] of [
        [near, far],
        [far, near],
      ] as const) {
        this.#sockets.add(socket)
        socket.on('error', () => undefined)
        socket.on('close', () => {
          this.#sockets.delete(socket)
          if (!this.#forgotten.has(socket)) other.destroy()
        })
      }
      near.on('data', data => {
        if (this.#forgotten.has(near)) return
        if (this.#heldFrom !== undefined && data.includes(this.#heldFrom.text))
          this.#held = this.#heldFrom.held
        if (this.#held !== undefined) this.#held.push(() => far.write(data))
        else if (delayMs > 0) setTimeout(() => far.write(data), delayMs)
        else far.write(data)
      })
      far.on('data', data => {
        if (!this.isMute && !this.#forgotten.has(near)) near.write(data)
      })
    })
  }

  /** `delayMs` delays all data on its way to the server. */
  static async to(port: number, delayMs = 0): Promise<TcpProxy> {
    const proxy = new TcpProxy(port, delayMs)
    proxy.#server.listen(0, '127.0.0.1')
    await once(proxy.#server, 'listening')
    return proxy
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port
  }

  get connections(): number {
    return this.#near.size
  }

  /** Drops all traffic on the current connections but leaves them open, like a router that lost its NAT entries. */
  forget(): void {
    for (const socket of this.#sockets) this.#forgotten.add(socket)
  }

  /** Delays all data for the server until the returned function is called. */
  hold(): () => void {
    const pass = this.holdFrom('')
    this.#held = this.#heldFrom?.held
    return pass
  }

  get isHolding(): boolean {
    return this.#held !== undefined
  }

  /** Like `hold`, but starts at the first chunk that contains `text`. */
  holdFrom(text: string): () => void {
    const held: Array<() => void> = []
    this.#heldFrom = { text, held }
    return () => {
      this.#held = undefined
      this.#heldFrom = undefined
      for (const pass of held) pass()
    }
  }

  /** Resets all connections. */
  cut(): void {
    for (const socket of this.#sockets) socket.resetAndDestroy()
  }

  async stop(): Promise<void> {
    this.cut()
    this.#server.close()
    await once(this.#server, 'close')
  }
}

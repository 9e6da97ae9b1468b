/** The way to a server on this machine, which can be cut, swallow what the server answers, hold back what it is sent, or forget its connections. */

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'

export class TcpProxy {
  readonly #server: Server
  readonly #sockets = new Set<Socket>()
  #forgotten = new WeakSet<Socket>()
  /** What the server answers gets lost. */
  isMute = false
  /** New connections end at once. */
  isClosed = false
  /** The port to which new connections go. */
  target: number
  /** Those that are open at the near end. */
  readonly #near = new Set<Socket>()
  connectionsMax = 0
  /** What is held back, to be passed on in this order; undefined: nothing is. */
  #held: Array<() => void> | undefined
  /** What `hold` begins with. */
  #heldFrom: { readonly text: string; readonly held: Array<() => void> } | undefined

  private constructor(target: number) {
    this.target = target
    this.#server = createServer({ noDelay: true }, near => {
      if (this.isClosed) return void near.destroy()
      const far = connect({ port: this.target, host: '127.0.0.1', noDelay: true })
      this.#near.add(near)
      for (const event of ['end', 'error', 'close']) near.once(event, () => this.#near.delete(near))
      // Counted when it speaks: the end of the one that it replaces may be seen later than its beginning.
      near.once('data', () => {
        this.connectionsMax = Math.max(this.connectionsMax, this.#near.size)
      })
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
        if (this.#held === undefined) far.write(data)
        else this.#held.push(() => far.write(data))
      })
      far.on('data', data => {
        if (!this.isMute && !this.#forgotten.has(near)) near.write(data)
      })
    })
  }

  static async to(port: number): Promise<TcpProxy> {
    const proxy = new TcpProxy(port)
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

  /** The connections of now stay open at both ends, and nothing gets through: as when a router has dropped them from its table. */
  forget(): void {
    for (const socket of this.#sockets) this.#forgotten.add(socket)
  }

  /** What is sent from now on reaches the server only when the returned function is called. */
  hold(): () => void {
    const pass = this.holdFrom('')
    this.#held = this.#heldFrom?.held
    return pass
  }

  get isHolding(): boolean {
    return this.#held !== undefined
  }

  /** As `hold`, from the first piece on that has this text. */
  holdFrom(text: string): () => void {
    const held: Array<() => void> = []
    this.#heldFrom = { text, held }
    return () => {
      this.#held = undefined
      this.#heldFrom = undefined
      for (const pass of held) pass()
    }
  }

  /** Ends all connections, without a word. */
  cut(): void {
    for (const socket of this.#sockets) socket.resetAndDestroy()
  }

  async stop(): Promise<void> {
    this.cut()
    this.#server.close()
    await once(this.#server, 'close')
  }
}

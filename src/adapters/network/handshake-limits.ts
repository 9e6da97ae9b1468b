/**
 * Limits the number of unauthenticated connections and the bytes that each may send. This bounds memory use before
 * admission, even under a connection flood or with deliberately slow senders.
 */

/**
 * The fields used from a raw libp2p connection. The upgraded connection shares its `timeline`, which serves as a key.
 */
interface RawConnection {
  readonly timeline: object
  abort(error: Error): void
  addEventListener(type: 'close', listener: () => void): void
}

export interface HandshakeLimitOptions {
  /** Maximum number of inbound connections that have not been admitted yet. */
  readonly strangersMax: number
  /** Maximum number of bytes that a peer may send before admission, including handshakes. */
  readonly strangerBytesMax: number
  /** Maximum number of inbound connections. */
  readonly inboundMax: number
}

export class HandshakeLimits {
  readonly #limits: HandshakeLimitOptions
  readonly #handshakes = new WeakMap<object, Handshake>()
  #pendingCount = 0
  #inboundCount = 0

  constructor(limits: HandshakeLimitOptions) {
    this.#limits = limits
  }

  /** Registers an inbound connection. Returns false if a limit has been reached. */
  tryAccept(raw: RawConnection): boolean {
    const { strangersMax, inboundMax } = this.#limits
    if (this.#pendingCount >= strangersMax || this.#inboundCount >= inboundMax) return false
    const handshake = this.limitBytes(raw)
    this.#pendingCount++
    this.#inboundCount++
    handshake.release = () => this.#pendingCount--
    raw.addEventListener('close', () => {
      this.#inboundCount--
      handshake.release()
      handshake.release = () => {}
    })
    return true
  }

  /** Ends the connection if it sends too much before it is admitted. */
  limitBytes(raw: RawConnection): Handshake {
    const handshake: Handshake = { isAdmitted: false, release: () => {} }
    this.#handshakes.set(raw.timeline, handshake)
    // Wrap `onData` instead of adding a listener, which would consume messages that arrive between handshake steps.
    const receiver = raw as unknown as { onData(bytes: Uint8Array): void }
    const onData = receiver.onData.bind(raw)
    let bytes = 0
    receiver.onData = data => {
      if (!handshake.isAdmitted) {
        bytes += data.byteLength
        if (bytes > this.#limits.strangerBytesMax) {
          raw.abort(new Error('an unauthenticated peer sent too much data'))
          return
        }
      }
      onData(data)
    }
    return handshake
  }

  admit(connection: { readonly timeline: object }): void {
    const handshake = this.#handshakes.get(connection.timeline)
    if (handshake === undefined || handshake.isAdmitted) return
    handshake.isAdmitted = true
    handshake.release()
    handshake.release = () => {}
  }
}

interface Handshake {
  isAdmitted: boolean
  /** Stops counting this connection as unauthenticated. */
  release: () => void
}

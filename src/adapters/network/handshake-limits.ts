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

export interface StrangerLimitOptions {
  /** Maximum number of inbound connections that have not been admitted yet. */
  readonly strangersMax: number
  /** Maximum number of bytes that a peer may send before admission, including handshakes. */
  readonly strangerBytesMax: number
  /** Maximum number of inbound connections. */
  readonly inboundMax: number
}

export class StrangerLimits {
  readonly #limits: StrangerLimitOptions
  readonly #seen = new WeakMap<object, Stranger>()
  #strangers = 0
  #inbound = 0

  constructor(limits: StrangerLimitOptions) {
    this.#limits = limits
  }

  /** Registers an inbound connection. Returns false if a limit has been reached. */
  enter(raw: RawConnection): boolean {
    const { strangersMax, inboundMax } = this.#limits
    if (this.#strangers >= strangersMax || this.#inbound >= inboundMax) return false
    const stranger = this.watch(raw)
    this.#strangers++
    this.#inbound++
    stranger.release = () => this.#strangers--
    raw.addEventListener('close', () => {
      this.#inbound--
      stranger.release()
      stranger.release = () => {}
    })
    return true
  }

  /** Ends the connection if it sends too much before it is admitted. */
  watch(raw: RawConnection): Stranger {
    const stranger: Stranger = { isAdmitted: false, release: () => {} }
    this.#seen.set(raw.timeline, stranger)
    // Wrap `onData` instead of adding a listener, which would consume messages that arrive between handshake steps.
    const receiver = raw as unknown as { onData(bytes: Uint8Array): void }
    const onData = receiver.onData.bind(raw)
    let bytes = 0
    receiver.onData = data => {
      if (!stranger.isAdmitted) {
        bytes += data.byteLength
        if (bytes > this.#limits.strangerBytesMax) {
          raw.abort(new Error('an unauthenticated peer sent too much data'))
          return
        }
      }
      onData(data)
    }
    return stranger
  }

  admit(connection: { readonly timeline: object }): void {
    const stranger = this.#seen.get(connection.timeline)
    if (stranger === undefined || stranger.isAdmitted) return
    stranger.isAdmitted = true
    stranger.release()
    stranger.release = () => {}
  }
}

interface Stranger {
  isAdmitted: boolean
  /** Stops counting this connection as unauthenticated. */
  release: () => void
}

/**
 * StrangerLimits: limits connections that are not admitted yet, and the bytes that each of them sends, from the first byte
 * on. Before admission a connection must not cost memory, however many come at once and however slowly they send.
 */

/** The part of a raw connection that is used; the connection made of it has the same `timeline` object. */
interface RawConnection {
  readonly timeline: object
  abort(error: Error): void
  addEventListener(type: 'close', listener: () => void): void
}

export interface StrangerLimitOptions {
  /** Most connections, in any state, that are not admitted. */
  readonly strangersMax: number
  /** Most bytes that a stranger may send, handshakes included. */
  readonly strangerBytesMax: number
  /** Most connections that others have dialled. */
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

  /** Counts a connection that another node has dialled; false if there is no room. */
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
    // Wraps a method that the socket's listener calls: a second listener for messages would consume those that arrive
    // between two steps of the handshake.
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
  /** Gives its place to another stranger. */
  release: () => void
}

/**
 * The `listen` port of an instance. The engine uses the port while the instance is a scheduler, and a standby listener
 * uses it otherwise. The first user fixes the port number, so `node.address` survives a change of role.
 */

import { parseAddress } from '../network/addresses.ts'
import type { OpenedNetwork } from '../network/open-network.ts'
import { log } from '../threads/parent-thread.ts'
import type { MeshSettings } from '../threads/thread-data.ts'
import type { StandbyListener } from './standby-listener.ts'

const RETRY_MS = 2000

export class TcpPort {
  /** The mesh settings for the port's next user. */
  settings: MeshSettings
  /** The addresses at which clients can dial this instance. */
  addresses: readonly string[] = []
  readonly #openListener: (settings: MeshSettings) => Promise<StandbyListener>
  #listener: Promise<StandbyListener> | undefined
  #isReleased = false
  #retryTimer: NodeJS.Timeout | undefined

  constructor(settings: MeshSettings, openListener: (settings: MeshSettings) => Promise<StandbyListener>) {
    this.settings = settings
    this.#openListener = openListener
  }

  /** Opens the standby listener. Resolves to undefined if the engine has the port. */
  async listen(): Promise<StandbyListener | undefined> {
    if (this.#isReleased) return undefined
    this.#listener ??= this.#openListener(this.settings).then(
      listener => {
        this.bound(listener)
        return listener
      },
      error => {
        this.#listener = undefined
        throw error
      },
    )
    return this.#listener
  }

  /** Records the address that the listener or the engine has bound. */
  bound({ network, listensAt }: Pick<OpenedNetwork, 'network' | 'listensAt'>): void {
    const { listen = '', movesPort } = this.settings
    // If any port was acceptable, a takeover must not fail because another process has just taken this one.
    const isAnyPort = parseAddress(listen, 'listen').port === 0
    this.settings = { ...this.settings, listen: listensAt(), movesPort: movesPort || isAnyPort }
    this.addresses = network.addresses
  }

  /** Frees the port for the engine. */
  async release(): Promise<void> {
    const opening = this.#listener
    this.#isReleased = true
    this.#listener = undefined
    clearTimeout(this.#retryTimer)
    await opening?.then(({ network }) => network.stop()).catch(() => undefined)
  }

  /** Call this after the engine has stopped. */
  reclaim(): void {
    this.#isReleased = false
  }

  /** Retries until the listener is open. Only the first failure is logged. */
  listenInBackground(isRetry = false): void {
    clearTimeout(this.#retryTimer)
    this.listen().catch((error: Error) => {
      if (this.#isReleased) return
      if (!isRetry) log(`This instance accepts no TCP clients until it can listen again. ${error.message}`)
      this.#retryTimer = setTimeout(() => this.listenInBackground(true), RETRY_MS)
    })
  }
}

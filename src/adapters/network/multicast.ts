/**
 * Runs multicast DNS (RFC 6762) on each IPv4 interface, using the multicast-dns package. Missing multicast support,
 * firewalls and disappearing interfaces are not fatal. Each failure is reported once per interface and reason, and the
 * interface is retried.
 *
 * Invariant: network input and system errors never cause this module to throw.
 */

import { createSocket, type RemoteInfo } from 'node:dgram'
import { isIPv4 } from 'node:net'
import { networkInterfaces } from 'node:os'
import makeResponder from 'multicast-dns'

/** A local IPv4 address and its subnet mask. */
interface NetworkInterface {
  readonly address: string
  readonly netmask: string
}

export interface MulticastEvents {
  /** Called with each decoded query packet. The packet's shape is not validated. */
  query(packet: unknown): void
  response(packet: unknown, from: string): void
  /** The interface can't be used at the moment. */
  failed(address: string, why: string): void
}

interface MulticastOptions {
  readonly port: number
  readonly interfaces: () => readonly NetworkInterface[]
}

/** Interfaces beyond this number are ignored. */
const INTERFACES_MAX = 16
const MDNS_PORT = 5353

type MdnsResponder = ReturnType<typeof makeResponder>

export class Multicast {
  readonly #options: MulticastOptions
  readonly #events: MulticastEvents
  readonly #responders = new Map<string, MdnsResponder>()
  readonly #reportedErrors = new Set<string>()
  #interfaces: readonly NetworkInterface[] = []

  constructor(events: MulticastEvents, options: Partial<MulticastOptions> = {}) {
    this.#options = { port: MDNS_PORT, interfaces: machineInterfaces, ...options }
    this.#events = events
  }

  /** Opens new interfaces, and closes those that are gone. */
  look(): void {
    this.#interfaces = this.#options.interfaces().slice(0, INTERFACES_MAX)
    const addresses = new Set(this.#interfaces.map(({ address }) => address))
    for (const address of this.#responders.keys()) if (!addresses.has(address)) this.#close(address)
    for (const address of addresses) if (!this.#responders.has(address)) this.#listen(address)
  }

  query(packet: object): void {
    for (const [address, responder] of this.#responders)
      this.#catchSocketErrors(address, () => responder.query(packet, this.#sendCallback(address)))
  }

  /** Sends a response on each interface for which `packetFor` returns a packet. */
  respond(packetFor: (address: string) => object | undefined): void {
    for (const [address, responder] of this.#responders) {
      const packet = packetFor(address)
      if (packet !== undefined)
        this.#catchSocketErrors(address, () => responder.respond(packet, this.#sendCallback(address)))
    }
  }

  /** Closes all sockets after pending packets are sent. */
  async stop(): Promise<void> {
    // One event loop turn is enough to send a datagram, unless its socket is still being bound.
    await new Promise(resolve => setImmediate(resolve))
    for (const address of [...this.#responders.keys()]) this.#close(address)
  }

  #listen(address: string): void {
    const { port } = this.#options
    this.#catchSocketErrors(address, () => {
      const socket = createSocket({ type: 'udp4', reuseAddr: true })
      // The package calls these as the socket opens, where an exception would be uncaught.
      socket.setMulticastTTL = ignoringErrors(socket.setMulticastTTL.bind(socket))
      socket.setMulticastLoopback = ignoringErrors(socket.setMulticastLoopback.bind(socket))
      // A socket bound to the address of an interface would receive no multicast.
      const responder = makeResponder({ socket, interface: address, bind: '0.0.0.0', port })
      this.#responders.set(address, responder)
      const isCurrent = (): boolean => this.#responders.get(address) === responder
      responder.on('query', packet => {
        if (isCurrent()) this.#events.query(packet)
      })
      responder.on('response', (packet, from) => {
        if (isCurrent() && this.#isValidSource(from)) this.#events.response(packet, from.address)
      })
      responder.on('error', error => {
        if (isCurrent()) this.#onSocketError(address, error)
      })
      responder.on('warning', error => {
        // The package also warns about invalid packets. Report only system errors, which have a code.
        if (isCurrent() && codeOf(error) !== undefined) this.#reportError(address, error)
      })
    })
  }

  /** A valid response comes from the local subnet and from the mDNS port (RFC 6762, sections 6 and 11). */
  #isValidSource({ address, port }: RemoteInfo): boolean {
    return port === this.#options.port && this.#interfaces.some(each => isInSubnet(address, each))
  }

  #sendCallback(address: string): (error?: Error | null) => void {
    return error => {
      if (error !== undefined && error !== null) this.#reportError(address, error)
    }
  }

  /** Reports the error and closes the unusable socket. */
  #onSocketError(address: string, error: unknown): void {
    this.#reportError(address, error)
    this.#close(address)
  }

  #reportError(address: string, error: unknown): void {
    const why = codeOf(error) ?? String(error)
    const key = `${address} ${why}`
    if (this.#reportedErrors.has(key) || this.#reportedErrors.size >= 4 * INTERFACES_MAX) return
    this.#reportedErrors.add(key)
    this.#events.failed(address, why)
  }

  #close(address: string): void {
    const responder = this.#responders.get(address)
    this.#responders.delete(address)
    try {
      responder?.destroy()
    } catch {
      // The socket has already failed and closed.
    }
  }

  #catchSocketErrors(address: string, act: () => void): void {
    try {
      act()
    } catch (error) {
      this.#onSocketError(address, error)
    }
  }
}

/** The interfaces that others can reach, or the loopback if there are none. */
function machineInterfaces(): NetworkInterface[] {
  const all = Object.values(networkInterfaces())
    .flatMap(addresses => addresses ?? [])
    .filter(({ family }) => family === 'IPv4')
  const outer = all.filter(({ internal }) => !internal)
  return outer.length > 0 ? outer : all
}

export function isInSubnet(address: string, { address: own, netmask }: NetworkInterface): boolean {
  if (!isIPv4(address)) return false
  const mask = ipv4ToInteger(netmask)
  return ((ipv4ToInteger(address) & mask) ^ (ipv4ToInteger(own) & mask)) === 0
}

function ipv4ToInteger(address: string): number {
  return address.split('.').reduce((bits, part) => (bits << 8) | Number(part), 0)
}

function ignoringErrors<Value, Result>(act: (value: Value) => Result): (value: Value) => Result {
  return value => {
    try {
      return act(value)
    } catch {
      // The defaults are sufficient: a TTL of 1, with loopback enabled.
      return value as unknown as Result
    }
  }
}

function codeOf(error: unknown): string | undefined {
  const { code, syscall } = (error ?? {}) as { code?: unknown; syscall?: unknown }
  return typeof code === 'string' && syscall !== undefined ? code : undefined
}

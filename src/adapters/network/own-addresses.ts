/**
 * Chooses the addresses at which peers can dial a node that listens on all interfaces.
 *
 * A member record holds only a few addresses, and a host can have many that no other host reaches. The best evidence for
 * an address is a mesh connection that has used it. Before the first connection, the interface name is the only hint.
 *
 * Invariant: if the host still has the address through which it first reached another host, that address comes first.
 */

import { isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'
import { type Endpoint, endpointText, LOOPBACK } from './addresses.ts'

/** The part of `os.networkInterfaces()` that is used here. */
export type Interfaces = NodeJS.Dict<ReadonlyArray<{ readonly address: string; readonly internal: boolean }>>

const ANY_IPV4 = '0.0.0.0'
/** The default names of bridges for local containers and virtual machines. `br0` is usually the host's main interface. */
const CONTAINER_BRIDGE =
  /^(?:docker|br-[0-9a-f]{12}|virbr|lx[cd]br|incusbr|podman|cni|veth|vEthernet|bridge1\d\d|vmnet|vboxnet|kube-|nodelocaldns)/
const LINK_LOCAL = /^(?:fe[89ab][0-9a-f]:|169\.254\.)/i

export class OwnAddresses {
  readonly #listensAt: Endpoint
  readonly #interfaces: () => Interfaces
  /** The local IP addresses of connections to other hosts, in order of first use. */
  readonly #usedRemotely = new Set<string>()
  /** The local IP addresses of connections within this host, which prove less. */
  readonly #usedLocally = new Set<string>()
  #hosts: readonly string[]
  #current: readonly string[] = []

  constructor(listensAt: Endpoint, interfaces: () => Interfaces = networkInterfaces) {
    this.#listensAt = listensAt
    this.#interfaces = interfaces
    this.#hosts = dialableHosts(listensAt.host, interfaces)
    this.#rank()
  }

  /** The addresses, best first. */
  get current(): readonly string[] {
    return this.#current
  }

  /** Records the IP addresses at both ends of a connection to an admitted peer. */
  connected(localHost: string, remoteHost: string): void {
    if (!this.#hosts.includes(localHost)) this.refresh()
    if (!this.#hosts.includes(localHost)) return
    const used = this.#hosts.includes(remoteHost) ? this.#usedLocally : this.#usedRemotely
    used.add(localHost)
    this.#rank()
  }

  /** Reads the interfaces again. While the host is offline, the previous addresses stay, because they may return. */
  refresh(): void {
    if (!isWildcard(this.#listensAt.host)) return
    try {
      const hosts = interfaceHosts(this.#listensAt.host, this.#interfaces())
      if (hosts.length > 0) this.#hosts = hosts
    } catch {
      // Listing the interfaces fails if the process has no free file descriptor. The next refresh tries again.
    }
    for (const used of [this.#usedRemotely, this.#usedLocally])
      for (const host of used) if (!this.#hosts.includes(host)) used.delete(host)
    this.#rank()
  }

  #rank(): void {
    const hosts = new Set([...this.#usedRemotely, ...this.#usedLocally, ...this.#hosts])
    this.#current = [...hosts].map(host => endpointText({ host, port: this.#listensAt.port }))
  }
}

/** Returns the addresses at which peers can dial a local endpoint. `0.0.0.0` and `::` expand to interface addresses. */
export function dialableAddresses(endpoint: Endpoint): readonly string[] {
  return new OwnAddresses(endpoint).current
}

/**
 * Returns the host to bind for `listen`. On an IPv6-only host, `0.0.0.0` becomes `::`, which accepts both families. On
 * other hosts it stays, because their firewall may not cover IPv6.
 */
export function hostToBind(host: string, interfaces: () => Interfaces = networkInterfaces): string {
  if (host !== ANY_IPV4) return host
  const external = externalAddresses(interfaces()).filter(({ isBridge }) => !isBridge)
  return external.length > 0 && external.every(({ address }) => isIPv6(address)) ? '::' : host
}

function dialableHosts(host: string, interfaces: () => Interfaces): readonly string[] {
  if (!isWildcard(host)) return [host]
  const hosts = interfaceHosts(host, interfaces())
  return hosts.length > 0 ? hosts : [host === ANY_IPV4 ? LOOPBACK : '::1']
}

/**
 * Lists the IP addresses that a wildcard accepts, with container bridges last. The first address of each interface and
 * family precedes all further ones, so that temporary IPv6 addresses do not displace another interface.
 */
function interfaceHosts(wildcard: string, interfaces: Interfaces): string[] {
  return externalAddresses(interfaces)
    .filter(({ address }) => wildcard !== ANY_IPV4 || !isIPv6(address))
    .sort((a, b) => Number(a.isBridge) - Number(b.isBridge) || a.position - b.position)
    .map(({ address }) => address)
}

interface ExternalAddress {
  readonly address: string
  readonly isBridge: boolean
  /** The position among the interface's addresses of the same family. */
  readonly position: number
}

function externalAddresses(interfaces: Interfaces): ExternalAddress[] {
  return Object.entries(interfaces).flatMap(([name, all = []]) => {
    const usable = all.filter(({ internal, address }) => !internal && !LINK_LOCAL.test(address))
    const isBridge = CONTAINER_BRIDGE.test(name)
    return [false, true].flatMap(isSix =>
      usable
        .filter(({ address }) => isIPv6(address) === isSix)
        .map(({ address }, position) => ({ address, isBridge, position })),
    )
  })
}

function isWildcard(host: string): boolean {
  return host === ANY_IPV4 || (isIPv6(host) && /^[0:]+$/.test(host))
}

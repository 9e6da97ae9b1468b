/** Derives the mesh options of `carillon up` from flags and the environment, and waits for the mesh to become ready. */

import { DATABASE, endpointText, isLocal, LOOPBACK, parseAddress } from '../../adapters/network/addresses.ts'
import { portOfSlot } from '../../adapters/stores/slots.ts'
import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { withMeshSecret } from '../../api/environment.ts'
import type { CreateNodeOptions } from '../../api/options.ts'
import type { Handlers, Node } from '../../api/types.ts'
import { isCarillonError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { sleep } from '../../lib/try-again.ts'
import { wrongUse } from '../arguments.ts'
import type { Flags } from '../flags.ts'
import type { UpReport } from './up-report.ts'

const LISTEN = '0.0.0.0'
const OF_MESHES = [
  '--advertise',
  '--mesh',
  '--expect',
  '--zone',
  '--ownership',
  '--forget-after',
  '--slots',
] as const

/** Adds the default listen address and the mesh secret. Returns no options for a standalone node. */
export function meshOptions(
  flags: Flags,
  env: Readonly<Record<string, string | undefined>>,
): Pick<CreateNodeOptions<Handlers>, 'listen' | 'mesh'> {
  const { listen, join, mesh } = flags.options<CreateNodeOptions<Handlers>>()
  if (listen === undefined && join === undefined) {
    const idle = OF_MESHES.find(flag => flags.given.has(flag))
    if (idle !== undefined) throw wrongUse(`${idle} requires --listen or --join.`)
    return {}
  }
  // With `--join local`, `createNode()` chooses the listen address itself.
  const isOpen = listen === undefined && !isLocalOnly(join)
  return { ...(isOpen && { listen: LISTEN }), mesh: withMeshSecret({ mesh, join }, env) }
}

/** Whether all `join` addresses are on this host. */
export function isLocalOnly(join: readonly string[] = []): boolean {
  return join.length > 0 && join.every(isLocal)
}

/** Describes the node and its address. */
export function nodeText({ address, slot }: Pick<Node, 'address' | 'slot'>, advertise?: string): string {
  if (address === undefined) return 'one node'
  return `a node of a mesh, at ${placeOf(advertise, slot) ?? address}${slot === undefined ? '' : `, in slot ${slot}`}`
}

/** Returns a notice if the node listens on a different port than requested. */
export function movedPort(
  { address, slot }: Pick<Node, 'address' | 'slot'>,
  { listen, join }: Pick<CreateNodeOptions<Handlers>, 'listen' | 'join'>,
): string | undefined {
  const wanted = placeOf(listen ?? (isLocalOnly(join) ? LOOPBACK : undefined), slot)
  if (wanted === undefined || address === undefined || listen === DATABASE) return undefined
  const [from, to] = [parseAddress(wanted, 'listen').port, parseAddress(address, 'address').port]
  if (from === 0 || from === to) return undefined
  return `port ${from} is taken by another process, so this node listens on port ${to}. Use --listen HOST:PORT to choose a port`
}

function placeOf(address: string | undefined, slot = 1): string | undefined {
  if (address === undefined) return undefined
  const { host, port } = parseAddress(address, 'listen')
  return endpointText({ host, port: portOfSlot(port, slot) })
}

/** The log explains the wait for the mesh once it has lasted this long. */
const TOLD_AFTER_MS = 2000
/** `--join local` gets more time, because the node searches for other nodes before it bootstraps a mesh. */
const TOLD_AFTER_MS_LOCAL = 6000
const LOOK_MS = 100

/**
 * Resolves with true once this node is ready, which is immediately for a standalone node. Resolves with false if the
 * node closes first.
 */
export async function whenInMesh(
  node: Node,
  report: UpReport,
  { join = [] }: Pick<CreateNodeOptions<Handlers>, 'join'>,
): Promise<boolean> {
  const began = performance.now()
  const toldAfterMs = isLocalOnly(join) ? TOLD_AFTER_MS_LOCAL : TOLD_AFTER_MS
  let told: string | undefined
  try {
    for (;;) {
      const { mesh } = await node.status()
      if (mesh === null || mesh.ready !== false) return true
      const missing = mesh.missing ?? ''
      if (missing !== told && performance.now() - began > toldAfterMs) {
        told = missing
        report.chat(`  waiting for the mesh: ${printable(missing)}`)
        // Print the buffered events, which include the reason if the mesh rejected this node.
        report.release()
      }
      await sleep(REAL_TIME, LOOK_MS)
    }
  } catch (error) {
    if (!isCarillonError(error, 'CLOSED') && !isCarillonError(error, 'ENGINE_STOPPED')) throw error
    await node.closed
    return false
  }
}

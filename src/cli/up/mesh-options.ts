/** Derives the mesh options of `carillon up` from flags and the environment, and waits for the mesh to become ready. */

import { addressOfSlot, DATABASE, isLocal, LOOPBACK, parseAddress } from '../../adapters/network/addresses.ts'
import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { withMeshSecret } from '../../api/options/environment.ts'
import type { CreateNodeOptions } from '../../api/options/options.ts'
import type { Handlers, Node } from '../../api/types.ts'
import { isCarillonError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { usageError } from '../arguments.ts'
import type { Flags } from '../flags.ts'
import type { UpReport } from './up-report.ts'

const DEFAULT_LISTEN = '0.0.0.0'
const MESH_ONLY_FLAGS = [
  '--advertise',
  '--mesh',
  '--previous-mesh',
  '--expect',
  '--schedulers',
  '--zone',
  '--weight',
  '--replicas',
  '--network',
  '--ownership',
  '--partitions',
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
    const idle = MESH_ONLY_FLAGS.find(flag => flags.given.has(flag))
    if (idle !== undefined) throw usageError(`${idle} requires --listen or --join.`)
    return {}
  }
  // With `--join local`, `createNode()` chooses the listen address itself.
  const isOpen = listen === undefined && !isLocalOnly(join)
  return { ...(isOpen && { listen: DEFAULT_LISTEN }), mesh: withMeshSecret({ mesh, join }, env) }
}

/** Whether all `join` addresses are on this host. */
export function isLocalOnly(join: readonly string[] = []): boolean {
  return join.length > 0 && join.every(isLocal)
}

/** Describes the node and its address. */
export function nodeText({ address, slot }: Pick<Node, 'address' | 'slot'>, advertise?: string): string {
  if (address === undefined) return 'one node'
  return `a node of a mesh, at ${addressOfSlot('advertise', advertise, slot) ?? address}${slot === undefined ? '' : `, in slot ${slot}`}`
}

/** Returns a notice if the node listens on a different port than requested. */
export function portFallbackNotice(
  { address, slot }: Pick<Node, 'address' | 'slot'>,
  { listen, join }: Pick<CreateNodeOptions<Handlers>, 'listen' | 'join'>,
): string | undefined {
  const wanted = addressOfSlot('listen', listen ?? (isLocalOnly(join) ? LOOPBACK : undefined), slot)
  if (wanted === undefined || address === undefined || listen === DATABASE) return undefined
  const [from, to] = [parseAddress(wanted, 'listen').port, parseAddress(address, 'address').port]
  if (from === 0 || from === to) return undefined
  return `port ${from} is taken by another process, so this node listens on port ${to}. Use --listen HOST:PORT to choose a port`
}

/** The log explains the wait for the mesh once it has lasted this long. */
const WAIT_NOTICE_MS = 2000
/** `--join local` gets more time, because the node searches for other nodes before it bootstraps a mesh. */
const LOCAL_WAIT_NOTICE_MS = 6000
const POLL_INTERVAL_MS = 100

/**
 * Resolves with true once this node is ready, which is immediately for a standalone node. Resolves with false if the
 * node closes first.
 */
export async function waitUntilMeshReady(
  node: Node,
  report: UpReport,
  { join = [] }: Pick<CreateNodeOptions<Handlers>, 'join'>,
): Promise<boolean> {
  const began = performance.now()
  const noticeAfterMs = isLocalOnly(join) ? LOCAL_WAIT_NOTICE_MS : WAIT_NOTICE_MS
  let lastReported: string | undefined
  try {
    for (;;) {
      const { mesh } = await node.status()
      if (mesh === null || mesh.ready !== false) return true
      const missing = mesh.missing ?? ''
      if (missing !== lastReported && performance.now() - began > noticeAfterMs) {
        lastReported = missing
        report.printUnlessQuiet(`  waiting for the mesh: ${printable(missing)}`)
        // Print the buffered events, which include the reason if the mesh rejected this node.
        report.flush()
      }
      await sleep(REAL_TIME, POLL_INTERVAL_MS)
    }
  } catch (error) {
    if (!isCarillonError(error, 'CLOSED') && !isCarillonError(error, 'ENGINE_STOPPED')) throw error
    await node.closed
    return false
  }
}

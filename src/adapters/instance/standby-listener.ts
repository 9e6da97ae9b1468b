/** Accepts TCP clients at a standby's `listen` address. The node key belongs to a slot, so a standby uses a temporary key. */

import type { Instance } from '../../engine/instance/instance.ts'
import { PeerChannels } from '../../engine/mesh/peers/channels.ts'
import { CarillonError } from '../../errors.ts'
import { tryDecode } from '../../lib/bytes.ts'
import { decodeMessage, encodeMessage } from '../../protocols/membership/messages.ts'
import { type Credentials, generateNodeKey } from '../network/credentials.ts'
import { type NetworkSettings, type OpenedNetwork, openNetwork } from '../network/open-network.ts'
import { MeshRecord } from '../stores/databases/mesh-record.ts'
import { type DatabaseSlots, SLOTS_MAX } from '../stores/databases/slots.ts'

/** How long startup waits for a scheduler to confirm the secret. A later rejection is only a `refused` event. */
const SECRET_CHECK_MS_MAX = 3000

export interface StandbyListener extends Pick<OpenedNetwork, 'network' | 'listensAt'> {
  /** Dials a scheduler once. Rejects with SECRET_DIFFERS if the scheduler has another secret. */
  checkSecret(): Promise<void>
}

/** Rejects with LISTEN_FAILED if the address is in use. */
export async function openStandbyListener(
  settings: NetworkSettings,
  slots: DatabaseSlots,
  instance: Pick<Instance, 'emit' | 'forwardedSessions'>,
): Promise<StandbyListener> {
  const dialled = new Set<string>()
  const checked = Promise.withResolvers<CarillonError | undefined>()
  const { network, listensAt } = await openNetwork(
    settings,
    { credentials: temporaryCredentials(new MeshRecord(slots)) },
    (code, line, byThem) => {
      if (code === 'SECRET_DIFFERS' && byThem === true)
        checked.resolve(new CarillonError(code, line, { field: 'mesh.secret' }))
      instance.emit({ type: 'refused', code, line })
    },
  )
  const stopDialling = (addresses: Iterable<string>): void => {
    for (const address of addresses) if (dialled.delete(address)) network.forget(address)
    if (dialled.size === 0) checked.resolve(undefined)
  }
  const channels = new PeerChannels(network, {
    opened: (_peer, kind, channel) =>
      kind === 'client' ? instance.forwardedSessions.accept(channel) : channel.close(),
  })
  await network.start({
    connected: (peer, address) => {
      if (address === undefined) return channels.connected(peer)
      stopDialling(dialled)
      network.disconnect(peer)
    },
    disconnected: peer => channels.disconnected(peer),
    dialFailed: address => stopDialling([address]),
    frame: (peer, channel, frame) => {
      if (channel === 'calls') channels.frame(peer, frame)
      const rejection = channel === 'liveness' ? rejectionOfJoin(frame) : undefined
      if (rejection !== undefined) network.send(peer, channel, rejection)
    },
    drained: peer => channels.drained(peer),
  })
  const checkSecret = async (): Promise<void> => {
    const { addresses = [] } = (await slots.held(SLOTS_MAX)).find(({ isOver }) => !isOver) ?? {}
    for (const address of addresses) if (!network.addresses.includes(address)) dialled.add(address)
    if (dialled.size === 0) return
    for (const address of dialled) network.connect(address)
    setTimeout(checked.resolve, SECRET_CHECK_MS_MAX, undefined)
    const rejection = await checked.promise
    if (rejection !== undefined) throw rejection
  }
  return { network, listensAt, checkSecret }
}

/** Returns the response to the greeting of a node that wants to join. A member may only have an outdated address. */
function rejectionOfJoin(frame: Uint8Array): Uint8Array | undefined {
  const { startId = '', message } = tryDecode(() => decodeMessage(frame)) ?? {}
  if (message?.type !== 'hello' || message.role !== 'node' || message.admitted) return undefined
  const line =
    'the node at the join address is a standby on a shared database. Start this node with the same store URL instead of join'
  // A standby is no member, so it has no start ID of its own.
  return encodeMessage(undefined, startId, {
    type: 'refuse',
    code: 'NOT_ADMITTED',
    store: message.record.store,
    startId,
    line,
  })
}

function temporaryCredentials(record: MeshRecord): Credentials {
  return {
    nodeKey: async () => generateNodeKey(),
    access: () => record.access(),
    keep: access => record.keep(access),
    discardRotated: configured => record.discardRotated(configured),
    usedTokens: {
      load: async () => [],
      save: () => Promise.reject(new CarillonError('TOKEN_REFUSED', 'Only a scheduler redeems join tokens.')),
    },
  }
}

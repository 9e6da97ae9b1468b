import { setTimeout as sleep } from 'node:timers/promises'
import type { Libp2pNetwork } from '../../src/adapters/network/libp2p-network.ts'
import { freePort } from '../support/free-port.ts'
import { libp2pNode } from '../support/libp2p-nodes.ts'
import { topicsConformance } from './topics.ts'

topicsConformance('GossipTopics', async count => {
  const addresses: string[] = []
  const nodes: Libp2pNetwork[] = []
  for (let at = 0; at < count; at++) {
    const listen = `127.0.0.1:${await freePort()}`
    addresses.push(listen)
    nodes.push(await libp2pNode({ listen }))
  }
  return {
    nodes,
    addressOf: node => addresses[node] as string,
    topicsOf: node => (nodes[node] as Libp2pNetwork).topics,
    pass: ms => sleep(ms),
    dispose: async () => {
      for (const node of nodes) await node.stop()
    },
  }
})

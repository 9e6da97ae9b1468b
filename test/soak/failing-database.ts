/** Database servers that crash and drop connections while a node keeps running under load. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Cluster, Database, Member, Server } from '../support/databases.ts'
import { TcpProxy } from '../support/tcp-proxy.ts'

/** One process's route to the database. */
export interface Way {
  readonly url: string
  /** Undefined for a cluster, whose servers advertise their own addresses. */
  readonly proxy: TcpProxy | undefined
}

/** `goesOn()` resolves once the node has acknowledged a new task. */
export type Fault = (way: Way, goesOn: () => Promise<void>) => Promise<void>

export interface FailingDatabase {
  /** The faults, by their name in the report. */
  readonly faults: Readonly<Record<string, Fault>>
  way(): Promise<Way>
  stop(): Promise<void>
}

export async function failingDatabase(database: Database, servers: 1 | 3): Promise<FailingDatabase> {
  if (servers === 1) return ofServer(await database.one('crashed'))
  if (database.three === undefined) throw new Error(`there is no cluster of ${database.name}`)
  return ofCluster(await database.three())
}

async function ofServer(server: Server): Promise<FailingDatabase> {
  const url = await server.database()
  const proxies: TcpProxy[] = []
  return {
    faults: {
      'the server': async () => {
        await server.crash()
        await server.up()
      },
      'answers and connections': async ({ proxy }) => {
        if (proxy === undefined) return
        proxy.isMute = true
        await sleep(50)
        proxy.isMute = false
        proxy.cut()
      },
    },
    way: async () => {
      const proxy = await TcpProxy.to(server.port)
      proxies.push(proxy)
      return { url: url.replace(`:${server.port}`, `:${proxy.port}`), proxy }
    },
    stop: async () => {
      await Promise.all(proxies.map(proxy => proxy.stop()))
      await server.stop()
    },
  }
}

async function ofCluster(cluster: Cluster): Promise<FailingDatabase> {
  const url = await cluster.database()
  let turn = 0
  const without = async (member: Member, goesOn: () => Promise<void>): Promise<void> => {
    await member.crash()
    await goesOn()
    await member.up()
  }
  return {
    faults: {
      'the leader': async (_, goesOn) => without(await cluster.leader(), goesOn),
      'another replica': async (_, goesOn) => {
        const leader = await cluster.leader()
        const others = cluster.members.filter(member => member !== leader)
        await without(others[turn++ % others.length] as Member, goesOn)
      },
      'all servers': async () => {
        await Promise.all(cluster.members.map(member => member.crash()))
        await Promise.all(cluster.members.map(member => member.up()))
      },
    },
    way: async () => ({ url, proxy: undefined }),
    stop: () => cluster.stop(),
  }
}

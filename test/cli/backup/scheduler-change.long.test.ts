/** A deploy replaces the scheduler of a shared database while a backup reads its snapshot. */

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import { createNode, type Node } from '../../../src/index.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { fileOf } from '../commands/real-node.ts'
import { carillon } from '../fake-node.ts'

const TOKEN = 'a-token-that-only-this-test-knows'

test.runIf(hasPostgres).each(['scheduler', 'standby'])(
  'a backup through the %s succeeds if the scheduler changes',
  async role => {
    const server = await PostgresServer.start()
    onTestFinished(() => server.stop())
    const store = server.database()
    const start = async (listen = '127.0.0.1:0'): Promise<Node> => {
      const node = await createNode({ store, listen: 'database', http: { listen, token: TOKEN }, log: false })
      onTestFinished(() => node.close({ graceMs: 0 }))
      return node
    }
    const scheduler = await start()
    await scheduler.schedule({ name: 'mail', after: '1h' })
    const url = (role === 'scheduler' ? scheduler : await start()).http?.url as string
    let successor: Promise<Node> | undefined
    const connect: typeof SYSTEM_NODES.connect = async address => {
      const remote = await SYSTEM_NODES.connect(address)
      const read = remote.readBackup.bind(remote)
      vi.spyOn(remote, 'readBackup').mockImplementationOnce(async (...args) => {
        await scheduler.close()
        if (role === 'scheduler') successor = start(new URL(url).host)
        return read(...args)
      })
      return remote
    }
    const env = { CARILLON_URL: url, CARILLON_TOKEN: TOKEN }
    const nodes = { ...SYSTEM_NODES, connect }
    const { code, out, err } = await carillon(['backup', fileOf('')], { env, nodes, now: Date.now, sleep })
    await successor
    expect([code, out], err).toEqual([0, expect.stringContaining('1 task')])
  },
)

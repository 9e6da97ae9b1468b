/** What commit 52eb5311 has stored in MongoDB, etcd and Cassandra opens whole, and can be changed (data/make-databases.ts). */

import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'
import { describe, expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../../src/index.ts'
import { FILE, KINDS, tasksOf } from './data/make-databases.ts'

const KEPT = JSON.parse(gunzipSync(readFileSync(FILE)).toString())

describe.each(Object.entries(KINDS))('%s', (name, { isThere, start, load }) => {
  test.runIf(isThere)('opens whole', { timeout: 300_000 }, async () => {
    const { tasks, dump } = KEPT[name]
    const server = await start()
    onTestFinished(() => server.stop(), 60_000)
    const store = await server.database()
    await load(server, store, dump)
    const waiting = async node => (await tasksOf(node)).filter(({ state }) => state !== 'cancelled')
    const node = await createNode({ store })
    try {
      expect(tasks).toHaveLength(60)
      expect(await waiting(node)).toEqual(tasks)
      await node.cancel('small-1')
    } finally {
      await node.close()
    }
    const next = await createNode({ store })
    try {
      expect(await waiting(next)).toEqual(tasks.filter(({ id }) => id !== 'small-1'))
    } finally {
      await next.close()
    }
  })
})

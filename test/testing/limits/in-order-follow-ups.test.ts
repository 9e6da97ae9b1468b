/** A follow-up for another range passes through an outbox record, which has the same ID as the delivered task. */

import { expect, test } from 'vitest'
import type { Handlers } from '../../../src/api/types.ts'
import { meshOf } from '../meshes.ts'

test.each(['at-least-once', 'exactly-once'] as const)(
  'an %s follow-up keeps its FIFO position when its outbox record is deleted',
  async guarantee => {
    const tenants = Array.from({ length: 12 }, (_, i) => `t${i}`)
    const task = { name: 'work', inOrder: true, guarantee } as const
    const ended: string[] = []
    const handlers: Handlers = {
      parent: run => {
        for (const tenant of tenants) run.schedule({ ...task, tenant, payload: 'second' })
      },
      work: async run => {
        if (run.payload === 'first') await run.sleep('5s')
        ended.push(run.payload as string)
      },
    }
    const mesh = await meshOf({ nodes: 3, seed: 1, handlers })
    await mesh.node.schedule(tenants.map(tenant => ({ ...task, tenant, payload: 'first' })))
    await mesh.node.schedule({ name: 'parent', guarantee })
    await mesh.advance('4s')
    expect(ended).toEqual([])
    await mesh.advance('4s')
    expect(ended.filter(payload => payload === 'second')).toHaveLength(tenants.length)
  },
)

/** A one-off task that is rescheduled during an attempt runs once with each payload. */

import { describe, expect, test } from 'vitest'
import { meshOf } from '../meshes.ts'

describe.each([
  ['at-least-once', 1],
  ['exactly-once', 3],
] as const)('a rescheduled %s task on %i nodes', (guarantee, nodes) => {
  test.each(['fails', 'is lost'])('keeps the payload of an attempt that %s', async fate => {
    let calls = 0
    const remind = async (): Promise<void> => {
      if (++calls > 1) return
      await mesh.sleep('5s')
      throw new Error('not yet')
    }
    const mesh = await meshOf({ nodes, handlers: { remind } })
    const task = { id: 'reminder', name: 'remind', guarantee }
    await mesh.node.schedule({ ...task, payload: 'old' })
    await mesh.advance('1s')
    await mesh.node.schedule({ ...task, payload: 'new', after: '1m' })
    if (fate === 'is lost') {
      mesh.crash(mesh.runs[0].node)
      await mesh.restart(mesh.runs[0].node)
    }
    await mesh.advance('65s')
    expect(mesh.ran({ outcome: 'completed' }).map(({ payload }) => payload)).toEqual(['old', 'new'])
  })

  test('does not pass a kept payload to another handler', async () => {
    const remind = async (): Promise<void> => {
      await mesh.sleep('5s')
      throw new Error('not yet')
    }
    const mesh = await meshOf({ nodes, handlers: { remind, call: () => undefined } })
    const task = { id: 'reminder', name: 'remind', guarantee }
    await mesh.node.schedule({ ...task, payload: 'old' })
    await mesh.advance('1s')
    await mesh.node.schedule({ ...task, payload: 'new', after: '1m' })
    await mesh.node.schedule({ ...task, name: 'call', payload: 'number', after: '1m' })
    await mesh.advance('65s')
    expect(mesh.ran('call').map(({ payload }) => payload)).toEqual(['number', 'number'])
  })

  test.each([{ after: '1m' }, { debounce: '1m' }] as const)(
    'keeps the payload of a failed run for a manual retry (%o)',
    async delay => {
      let calls = 0
      const remind = async (): Promise<void> => {
        if (++calls > 1) return
        await mesh.sleep('5s')
        throw new Error('not yet')
      }
      const mesh = await meshOf({ nodes, handlers: { remind } })
      const task = { id: 'reminder', name: 'remind', guarantee, retry: false } as const
      await mesh.node.schedule({ ...task, payload: 'old' })
      await mesh.advance('1s')
      await mesh.node.schedule({ ...task, ...delay, payload: 'new' })
      await mesh.advance('10s')
      await mesh.node.retry('reminder')
      await mesh.advance('55s')
      expect(mesh.ran({ outcome: 'completed' }).map(({ payload }) => payload)).toEqual(['old', 'new'])
    },
  )
})

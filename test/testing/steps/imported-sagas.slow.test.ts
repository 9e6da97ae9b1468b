/** Tests that an import which retries a dead saga treats the saga's relatives as every other retry does. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { type ExportedTask, toExportedTask } from '../../../src/model/task/options/export.ts'
import { meshOf } from '../meshes.ts'

interface Order {
  readonly card: string
}

describe.each([
  [1, 'at-least-once'],
  [3, 'at-least-once'],
  [3, 'exactly-once'],
] as const)('on %i nodes, with an %s saga', (nodes, guarantee) => {
  async function shop() {
    const effects: string[] = []
    const database = { isDown: false }
    const handlers = {
      async order(run: Run) {
        if (database.isDown) throw new Error('connection refused')
        await run.step('reserve', () => effects.push('reserve'), { undo: () => void effects.push('release') })
        await run.sleep('5s')
        await run.all([{ name: 'charge', payload: run.payload, retry: false }])
      },
      charge({ payload }: Run) {
        if ((payload as Order).card === 'expired') throw new Error('declined')
        effects.push('charge')
      },
    }
    const mesh = await meshOf({ nodes, handlers })
    const scheduleEach = (lines: object[]): Promise<unknown> =>
      (mesh.node as unknown as { scheduleEach(lines: object[]): Promise<unknown> }).scheduleEach(lines)
    const dead = async (): Promise<ExportedTask[]> =>
      (await Array.fromAsync(mesh.node.tasks({ state: 'dead', whole: true }))).map(toExportedTask)
    return { mesh, effects, database, dead, scheduleEach }
  }

  test.each(['the same', 'another'])('an edited import into %s mesh discards the dead child', async where => {
    const from = await shop()
    await from.mesh.node.schedule({
      id: 'a',
      name: 'order',
      payload: { card: 'expired' },
      retry: false,
      guarantee,
    })
    await from.mesh.advance('1m')
    const lines = await from.dead()
    const [child, parent] = lines.toSorted((a, b) => a.name.localeCompare(b.name))
    expect([lines.length, from.effects.splice(0)]).toEqual([2, ['reserve', 'release']])
    const to = where === 'another' ? await shop() : from
    if (to !== from) await to.scheduleEach([child as ExportedTask])
    await to.scheduleEach([{ ...parent, payload: { card: 'valid' } }])
    await to.mesh.advance('1m')
    expect(to.effects).toEqual(['reserve', 'charge'])
    expect(await to.dead()).toEqual([])
  })

  test.each(['the same', 'another'])(
    'an edited import into %s mesh does not retry the child of a rolled-back saga',
    async where => {
      const from = await shop()
      await from.mesh.node.schedule({
        id: 'a',
        name: 'order',
        payload: { card: 'expired' },
        retry: false,
        guarantee,
      })
      await from.mesh.advance('1m')
      const [child, parent] = (await from.dead()).toSorted((a, b) => a.name.localeCompare(b.name))
      const to = where === 'another' ? await shop() : from
      if (to !== from) await to.scheduleEach([parent as ExportedTask])
      expect(await to.scheduleEach([{ ...child, payload: { card: 'valid' } }])).toMatchObject([
        { code: 'CONFLICT', message: expect.stringContaining('was rolled back') },
      ])
      await to.mesh.advance('1m')
      expect(to.effects).not.toContain('charge')
    },
  )

  test.each([false, true])('an edited import revokes the pending rollback (restart: %s)', async restarts => {
    const { mesh, effects, database, dead, scheduleEach } = await shop()
    await mesh.node.schedule({ id: 'a', name: 'order', payload: { card: 'valid' }, retry: false, guarantee })
    await mesh.advance('2s')
    database.isDown = true
    await mesh.advance('1h')
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed', rollbackTask: expect.any(String) }])
    for (let i = 0; restarts && i < nodes; i++) {
      mesh.crash(i)
      await mesh.restart(i)
      await mesh.advance('10s')
    }
    database.isDown = false
    await scheduleEach([{ ...(await dead())[0], priority: 1 }])
    await mesh.advance('2h')
    expect(effects).toEqual(['reserve', 'charge'])
  })
})

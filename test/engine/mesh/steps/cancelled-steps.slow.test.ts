/** A cancelled saga undoes the step that it was executing, although a node stops or crashes before that step ends. */

import { describe, expect, test } from 'vitest'
import { StrictFixture } from '../strict/strict-fixture.ts'

async function startCharge({ guarantee, isForwarded, stepMs, isFirstStep = false }) {
  const bed = await StrictFixture.start({})
  const owner = bed.ownerOf('order')
  const [other, caller] = bed.othersThan(owner)
  const host = isForwarded ? other : owner
  const effects: string[] = []
  const order = async run => {
    if (!isFirstStep) await run.step('reserve', () => undefined)
    const charge = async () => {
      effects.push('begin')
      await host.sleep(stepMs)
      effects.push('charge')
    }
    await run.step('charge', charge, { undo: () => effects.push('refund') })
    await run.step('ship', () => effects.push('ship'))
  }
  bed.handle('order', order, [host.number])
  host.api.handle('order', order)
  await bed.advance(1000)
  await bed.done(caller.api.schedule({ id: 'order', name: 'order', guarantee }))
  await bed.until(() => effects.length > 0)
  await bed.advance(1500)
  const cancel = async () => expect(await bed.done(caller.api.cancel('order'), 30_000)).toBe(true)
  return { bed, owner, host, effects, cancel }
}

describe.each(['at-least-once', 'exactly-once'])('an %s saga', guarantee => {
  describe.each([
    ['first', true],
    ['second', false],
  ])('that is cancelled in its %s step', (_, isFirstStep) => {
    test.each([
      ['its owner restarts', false, ['host']],
      ['the node that it was forwarded to restarts', true, ['host']],
      ['the owner that forwarded it restarts', true, ['owner']],
      ['its owner and the node that it was forwarded to restart', true, ['owner', 'host']],
    ])('is refunded if %s gracefully', async (_, isForwarded, roles) => {
      const saga = await startCharge({ guarantee, isForwarded, isFirstStep, stepMs: 4000 })
      const { bed, effects, cancel } = saga
      const nodes = roles.map(role => saga[role])
      await cancel()
      for (const node of nodes) void node.engine.stop(10_000)
      for (const node of nodes) await node.stop(10_000)
      for (const node of nodes) await bed.restart(node)
      await bed.advance(150_000)
      expect(effects).toEqual(['begin', 'charge', 'refund'])
    })
  })

  test.each(['before', 'after'])(
    'is refunded if its owner crashes %s the cancellation of a forwarded run',
    async when => {
      const { bed, owner, effects, cancel } = await startCharge({
        guarantee,
        isForwarded: true,
        stepMs: 20_000,
      })
      if (when === 'after') await cancel()
      await bed.advance(100)
      owner.crash()
      if (when === 'before') await cancel()
      await bed.restart(owner)
      await bed.advance(150_000)
      expect(effects).toEqual(['begin', 'charge', 'refund'])
    },
  )

  test('is refunded if its forwarded step ends before the loss of its owner is noticed', async () => {
    const { bed, owner, effects, cancel } = await startCharge({ guarantee, isForwarded: true, stepMs: 2500 })
    await cancel()
    await bed.advance(100)
    expect(effects).toEqual(['begin'])
    bed.isolate(owner)
    await bed.advance(40_000)
    await bed.heal()
    await bed.advance(150_000)
    expect(effects).toEqual(['begin', 'charge', 'refund'])
  })

  test('is refunded if it is cancelled while the node that it was forwarded to is cut off', async () => {
    const { bed, host, effects, cancel } = await startCharge({ guarantee, isForwarded: true, stepMs: 20_000 })
    bed.isolate(host)
    await bed.advance(12_000)
    await cancel()
    await bed.advance(40_000)
    await bed.heal()
    await bed.advance(150_000)
    expect(effects).toEqual(['begin', 'charge', 'refund'])
  })
})

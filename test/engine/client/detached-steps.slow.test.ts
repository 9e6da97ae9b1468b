/** A saga's step can finish on a client whose attempt no engine tracks any more. The rollback must undo that step too. */

import { beforeEach, describe, expect, test, vi } from 'vitest'
import { ClientWorld, WorldClient } from './world.ts'

beforeEach(() => {
  const warnings = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
  return () => warnings.mockRestore()
})

async function cutOffDuringCharge({
  shape,
  guarantee,
  stepMs,
  isDeclined = false,
  loadMs = 0,
  isForwarded = false,
}) {
  const world = new ClientWorld(1, shape)
  const { bed } = world
  await world.start(0)
  const client = new WorldClient(bed, 'worker')
  const effects: string[] = []
  await client.open(bed, {
    async order(run) {
      if (loadMs > 0) {
        effects.push('load')
        await client.sleep(loadMs)
      }
      const charge = async () => {
        effects.push('begin')
        await client.sleep(stepMs)
        effects.push('charge')
      }
      await run.step('charge', charge, { undo: () => effects.push('refund') })
      if (isDeclined) throw Object.assign(new Error('declined'), { retryable: false })
      await run.step('ship', () => effects.push('ship'))
    },
  })
  const ids = Array.from({ length: 50 }, (_, i) => `order-${i}`)
  const id = isForwarded ? ids.find(each => bed.ownerOf(each).host.name !== client.proxy.gateway) : 'order'
  await bed.done(world.user.api.schedule({ id, name: 'order', guarantee }))
  await bed.clock.runUntil(() => effects.length > 0, 20_000)
  await bed.advance(1500)
  const cancel = async () => expect(await bed.done(world.user.api.cancel(id), 30_000)).toBe(true)
  const cut = () =>
    bed.switch.partition(
      [client.host],
      bed.nodes.map(({ host }) => host),
    )
  return { bed, id, client, effects, cancel, cut, heal: cut() }
}

const CASES = ['at-least-once', 'exactly-once'].flatMap(guarantee =>
  ['copies', 'once', 'lone'].flatMap(shape => [2000, 100_000].map(stepMs => ({ guarantee, shape, stepMs }))),
)

describe.each(CASES)('an $guarantee saga on the topology $shape with a step of $stepMs ms', story => {
  test('is refunded if it is cancelled while its client is cut off', async () => {
    const { bed, effects, cancel, heal } = await cutOffDuringCharge(story)
    await cancel()
    await bed.advance(30_000)
    heal()
    await bed.advance(120_000)
    expect(effects).toEqual(['begin', 'charge', 'refund'])
  })

  test('is refunded if it is cancelled after a crash of its owner', async () => {
    const { bed, effects, cancel, heal } = await cutOffDuringCharge(story)
    const owner = bed.ownerOf('order')
    owner.crash()
    await bed.restart(owner)
    await cancel()
    heal()
    await bed.advance(150_000)
    expect(effects).toEqual(['begin', 'charge', 'refund'])
  })
})

test.each(['at-least-once', 'exactly-once'])(
  'an %s saga that completes in its next attempt is not refunded',
  async guarantee => {
    const { bed, effects, heal } = await cutOffDuringCharge({ guarantee, shape: 'copies', stepMs: 2000 })
    await bed.advance(40_000)
    heal()
    await bed.advance(120_000)
    expect(effects).toEqual(['begin', 'charge', 'begin', 'charge', 'ship'])
  },
)

test('a step that both attempts have completed is refunded once', async () => {
  const story = { guarantee: 'at-least-once', shape: 'copies', stepMs: 2000, isDeclined: true }
  const { bed, effects, heal } = await cutOffDuringCharge(story)
  await bed.advance(40_000)
  heal()
  await bed.advance(120_000)
  expect(effects).toEqual(['begin', 'charge', 'begin', 'charge', 'refund'])
})

test('a step is refunded if the gateway crashes between the cancellation and the end of the step', async () => {
  const { bed, client, effects, cancel, heal } = await cutOffDuringCharge({
    guarantee: 'at-least-once',
    shape: 'copies',
    stepMs: 10_000,
  })
  heal()
  await cancel()
  await bed.advance(2000)
  bed.nodes.find(({ host }) => host.name === client.proxy.gateway).crash()
  await bed.advance(150_000)
  expect(effects).toEqual(['begin', 'charge', 'refund'])
})

test.each([
  ['is cut off', true],
  ['stays connected', false],
])('a step is refunded once if its client %s after the cancellation has arrived', async (_, isCutOff) => {
  const story = { guarantee: 'at-least-once', shape: 'copies', stepMs: 4000 }
  const { bed, effects, cancel, cut, heal } = await cutOffDuringCharge(story)
  heal()
  await cancel()
  await bed.advance(1500)
  expect(effects).toEqual(['begin'])
  const healAgain = isCutOff ? cut() : () => undefined
  await bed.advance(30_000)
  healAgain()
  await bed.advance(150_000)
  expect(effects).toEqual(['begin', 'charge', 'refund'])
})

describe.each(['at-least-once', 'exactly-once'])(
  'a cancelled %s saga that a gateway has forwarded',
  guarantee => {
    test.each([
      ['before', 2500],
      ['after', 30_000],
    ])('is refunded if its step ends %s the gateway notices the loss of the owner', async (_, stepMs) => {
      const story = { guarantee, shape: 'copies', stepMs, isForwarded: true }
      const { bed, id, client, effects, cancel, heal } = await cutOffDuringCharge(story)
      heal()
      await cancel()
      await bed.advance(100)
      expect(effects).toEqual(['begin'])
      const owner = bed.ownerOf(id)
      const others = bed.nodes.filter(node => node !== owner).map(({ host }) => host)
      const healOwner = bed.switch.partition([owner.host], [...others, client.host])
      await bed.advance(60_000)
      healOwner()
      await bed.advance(150_000)
      expect(effects).toEqual(['begin', 'charge', 'refund'])
      const workers = bed.nodes.flatMap(({ engine }) => [...engine.execution.dispatcher.workers])
      expect(workers.filter(({ attemptCount }) => attemptCount > 0)).toHaveLength(0)
    })
  },
)

test('an attempt that was abandoned before its first step starts no step, and ends', async () => {
  const story = { guarantee: 'at-least-once', shape: 'copies', stepMs: 2000, loadMs: 60_000 }
  const { bed, client, effects, cancel, heal } = await cutOffDuringCharge(story)
  await cancel()
  await bed.advance(30_000)
  heal()
  await bed.advance(150_000)
  expect(effects).toEqual(['load'])
  await bed.done(client.api.close({ graceMs: 60_000 }), 10_000)
})

/** In a mesh that stores each range once, a change of members moves no range to a member that is known to be down. */

import { afterEach, beforeEach, expect, test } from 'vitest'
import { ADMISSION_WAIT_MS_MAX } from '../../../../src/protocols/membership/admission-order.ts'
import { MeshFixture, RANGES } from '../fixture.ts'

let bed: MeshFixture
let served: number[]

const ownedRanges = () =>
  Array.from({ length: RANGES }, (_, range) => range).filter(range => bed.actingFor(range).length > 0)
const members = () => bed.nodes[0].engine.mesh.membership.view.stores

beforeEach(async () => {
  bed = new MeshFixture(3, { routed: true, replicas: 1, isAdoptable: true })
  await bed.found()
  await bed.nodes[2].stop()
  await bed.advance(1000)
  expect(members().filter(({ state }) => state === 'away')).toHaveLength(1)
  served = ownedRanges()
})

afterEach(() => bed.stop())

test('a drain keeps its ranges until the missing member has returned', async () => {
  const [, draining, stopped] = bed.nodes
  const { departure } = draining.engine.mesh
  departure.beginDrain()
  await bed.advance(5000)
  expect(ownedRanges()).toEqual(served)
  await bed.restart(stopped)
  await bed.advance(20_000)
  expect(departure.drain.view.step).toBe('left')
  expect(ownedRanges()).toHaveLength(RANGES)
})

test('new nodes join after the missing member has returned', async () => {
  for (const node of [bed.add(), bed.add(), bed.add()]) await bed.restart(node)
  await bed.advance(5000)
  expect(members()).toHaveLength(3)
  expect(ownedRanges()).toEqual(served)
  await bed.restart(bed.nodes[2])
  await bed.advance(5000)
  expect(members()).toHaveLength(6)
  expect(ownedRanges()).toHaveLength(RANGES)
})

test('a member that never returns delays a new node only for a limited time', async () => {
  await bed.restart(bed.add())
  await bed.advance(ADMISSION_WAIT_MS_MAX + 5000)
  expect(members()).toHaveLength(4)
})

/** Tests calls that an owner cannot execute yet, although it accepts the other calls about their range. */

import { beforeEach, expect, test } from 'vitest'
import { CarillonError } from '../../../../src/errors.ts'
import { BusyOwnerError, delaysOnlyCall } from '../../../../src/model/wire/busy-owner-error.ts'
import { definition, ForwarderFixture, StubClient } from '../../requests/forwarder-fixture.ts'

let bed: ForwarderFixture
let client: StubClient
let rejections: Map<string, CarillonError>

const schedule = (number: number, id: string) =>
  bed.forwarder.schedule(client, number, [definition(id, `${number}`)], 0)

beforeEach(() => {
  bed = new ForwarderFixture(1)
  client = new StubClient()
  rejections = new Map([['0-a/0', new BusyOwnerError('loading', 'call')]])
  const carryOut = bed.carryOut.bind(bed)
  bed.carryOut = (node, key, round, isNew) => {
    const [id] = key.split('/')
    const rejection = rejections.get(key)
    if (delaysOnlyCall(rejection)) round.hold(0, id, rejection)
    return rejection ?? carryOut(node, key, round.about(id), isNew)
  }
  bed.open('a')
})

test.each(['here', 'a'])('an unrelated call to node "%s" does not wait for the next retry', async owner => {
  bed.owners[0] = owner
  schedule(0, '0-a')
  for (let number = 1; number <= 10; number++) {
    await bed.clock.advanceBy(33)
    schedule(number, '0-b')
    await bed.clock.advanceBy(10)
    expect(client.answers.get(number)).toEqual([[undefined]])
  }
  expect(client.answers.has(0)).toBe(false)
})

test('a change stays behind a delayed change after the change between them has failed', async () => {
  bed.owners[0] = 'a'
  rejections.set('0-a/1', new CarillonError('STORE_FULL', 'no room'))
  schedule(0, '0-a')
  schedule(1, '0-a')
  await bed.clock.advanceBy(200)
  expect(client.answers.has(1)).toBe(true)
  schedule(2, '0-a')
  await bed.clock.advanceBy(200)
  rejections.clear()
  await bed.clock.advanceBy(200)
  expect(bed.done).toEqual(['0-a/0', '0-a/2'])
})

/**
 * Once a change is rejected, later calls for that range in the same round are rejected too. This preserves their order.
 */

import { expect, test } from 'vitest'
import { RejectedRounds } from '../../../src/engine/requests/call-order.ts'
import { CarillonError } from '../../../src/errors.ts'
import { TaskUnavailableError } from '../../../src/model/wire/task-unavailable-error.ts'

const NOT_OWNER = new CarillonError('NOT_OWNER', 'another node acts')

test('a rejected change blocks its range for that round and earlier rounds', () => {
  const refusalEpochs = new RejectedRounds()
  expect(refusalEpochs.at(3).checkChange(7, undefined)).toBeUndefined()
  expect(refusalEpochs.at(3).checkChange(7, NOT_OWNER)).toBe(NOT_OWNER)
  for (const number of [0, 2, 3]) {
    expect(refusalEpochs.at(number).checkChange(7, undefined)?.code).toBe('NOT_OWNER')
    expect(refusalEpochs.at(number).checkQuery(7, undefined)?.code).toBe('NOT_OWNER')
  }
  expect(refusalEpochs.at(4).checkChange(7, undefined)).toBeUndefined()
  expect(refusalEpochs.at(0).checkChange(8, undefined)).toBeUndefined()
})

test('rejections in earlier rounds do not change which rounds are blocked', () => {
  const refusalEpochs = new RejectedRounds()
  refusalEpochs.at(5).checkChange(7, NOT_OWNER)
  refusalEpochs.at(2).checkChange(7, NOT_OWNER)
  refusalEpochs.at(4).checkChange(7, undefined)
  expect(refusalEpochs.at(6).checkChange(7, undefined)).toBeUndefined()
  expect(refusalEpochs.at(5).checkChange(7, undefined)?.code).toBe('NOT_OWNER')
})

test('a rejected query does not block changes', () => {
  const refusalEpochs = new RejectedRounds()
  expect(refusalEpochs.at(1).checkQuery(7, NOT_OWNER)).toBe(NOT_OWNER)
  expect(refusalEpochs.at(1).checkChange(7, undefined)).toBeUndefined()
})

test('a held key blocks only the calls about that key, until it is released', () => {
  const rounds = new RejectedRounds()
  rounds.at(3).hold(7, 'held', NOT_OWNER)
  rounds.at(2).hold(7, 'held', NOT_OWNER)
  expect(rounds.at(3).about('held').checkChange(7, undefined)).toBe(NOT_OWNER)
  expect(rounds.at(3).about('held').checkQuery(7, undefined)).toBe(NOT_OWNER)
  expect(rounds.at(3).about('other').checkChange(7, undefined)).toBeUndefined()
  expect(rounds.at(4).about('held').checkChange(7, undefined)).toBeUndefined()
  rounds.at(4).releaseKeys()
  expect(rounds.at(4).hasHeldKeys).toBe(false)
  expect(rounds.at(3).about('held').checkQuery(7, undefined)?.code).toBe('NOT_OWNER')
  expect(rounds.at(4).about('held').checkChange(7, undefined)).toBeUndefined()
})

test('an unavailable task delays only later calls about itself', () => {
  const rounds = new RejectedRounds()
  const error = new TaskUnavailableError('No majority.')
  expect(rounds.at(2).about('strict').checkChange(7, error)).toBe(error)
  rounds.at(2).releaseKeys()
  expect(rounds.at(2).about('strict').checkChange(7, undefined)).toBe(error)
  expect(rounds.at(2).about('plain').checkChange(7, undefined)).toBeUndefined()

  rounds.at(3).releaseKeys()
  expect(rounds.at(3).hasHeldKeys).toBe(false)
  expect(rounds.at(2).about('strict').checkChange(7, undefined)?.code).toBe('NOT_OWNER')
  expect(rounds.at(3).about('strict').checkChange(7, undefined)).toBeUndefined()
})

test('a session that only sends commands to unavailable tasks keeps the keys of one round', () => {
  const rounds = new RejectedRounds()
  const error = new TaskUnavailableError('No majority.')
  rounds.at(1).about('first').checkChange(7, error)
  rounds.at(2).about('second').checkChange(8, error)
  expect(rounds.at(1).checkKey('first')).toBeUndefined()
  expect(rounds.at(1).about('first').checkChange(7, undefined)?.code).toBe('NOT_OWNER')
})

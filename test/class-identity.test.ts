import { expect, test } from 'vitest'
import { shareIdentity } from '../src/class-identity.ts'
import * as carillon from '../src/index.ts'

const ERROR_CLASSES = Object.entries(carillon).filter(([, value]) => value.prototype instanceof Error)

test.each(ERROR_CLASSES)('%s recognizes an instance from another copy of the package', (name, type) => {
  class Copy extends Error {}
  shareIdentity(Copy, name)
  expect(new Copy()).toBeInstanceOf(type)
  for (const other of [new Error(), { name }, Object.create(null), type.prototype, null, name])
    expect(other).not.toBeInstanceOf(type)
})

test('a subclass matches only its own instances', () => {
  class Declined extends carillon.NonRetryableError {}
  expect(new Declined()).toBeInstanceOf(Declined)
  expect(new Declined()).toBeInstanceOf(carillon.NonRetryableError)
  expect(new Declined()).not.toBeInstanceOf(carillon.CarillonError)
  expect(new carillon.NonRetryableError()).not.toBeInstanceOf(Declined)
})

import { expect, test } from 'vitest'
import { checkHandlers } from '../../../src/api/options/node-options.ts'

const mail = (): void => undefined

test('handlers accepts a plain object or module namespace of functions', async () => {
  for (const handlers of [
    undefined,
    {},
    { 'email.send': mail },
    Object.assign(Object.create(null), { mail }),
  ])
    expect(() => checkHandlers(handlers)).not.toThrow()
  expect(() => checkHandlers(Object.freeze({ mail }))).not.toThrow()
})

class Jobs {
  mail(): void {}
}

test.each<[unknown, RegExp]>([
  [new Map([['mail', mail]]), /^handlers is a Map\. Expected a plain object of functions by name/],
  [new Jobs(), /^handlers is a Jobs\. Expected a plain object of functions/],
  [{ mail: 'mail' }, /^handlers\["mail"\] is "mail"\. Expected a function/],
  [{ email: { send: mail } }, /^handlers\["email"\] is .*\. Expected a function/],
  [{ 'a b': mail }, /^handlers\["a b"\] is "a b"\. Expected 1 to 200 letters/],
])('handlers rejects %o', (handlers, message) => {
  expect(() => checkHandlers(handlers as never)).toThrow(message)
})

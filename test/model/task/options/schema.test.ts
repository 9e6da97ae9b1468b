/** Common mistakes in node options. */

import { expect, test } from 'vitest'
import { checkClientShape, checkNodeShape } from '../../../../src/api/options/options.ts'
import { checkTaskShape } from '../../../../src/model/task/options/options.ts'
import { cpuMsOf } from '../../../support/cpu-time.ts'

test.each<[object, string]>([
  [{ path: './data' }, "path is not a known option: write dataDir: './data'"],
  [{ port: 7410 }, "port is not a known option: write http: '127.0.0.1:7410'"],
  [{ http: { port: 7410 } }, "http.port is not a known option: write listen: '127.0.0.1:7410'"],
  [{ redis: {} }, "redis is not a known option: write store: 'redis://…', or remove the option"],
  [{ secret: 'x' }, 'secret is not a known option: write mesh: { secret }'],
  [{ retry: 3 }, 'retry is not a known option: pass it to schedule()'],
  [{ datadir: 'x' }, 'datadir is not a known option. Did you mean dataDir?'],
  [{ concurrency: '5' }, 'concurrency is "5". Expected a whole number from 1 to 100000'],
  [{ profile: 'Balanced' }, "profile is \"Balanced\". Expected one of 'performance', 'balanced', 'economy'"],
])('%j: %s', (options, message) => {
  expect(() => checkNodeShape(options)).toThrow(message)
})

test('hints for a client suggest only client options', () => {
  expect(() => checkClientShape({ secret: 'x' })).toThrow(
    'secret is not a known option: write mesh: { secret }',
  )
  expect(() => checkClientShape({ timeout: 5 })).toThrow(
    'timeout is not a known option: write waitMs, in milliseconds',
  )
  expect(() => checkClientShape({ path: './data' })).toThrow(
    /^path is not a known option. Valid options: join, mesh/,
  )
})

test("a token's trailing newline is allowed and does not count toward its length", () => {
  const check = (token: string) => (): void => checkNodeShape({ http: { listen: '127.0.0.1:0', token } })
  expect(check('sixteen-letters-\r\n')).not.toThrow()
  expect(check('fifteen-letters\n')).toThrow('Expected a secret of 16 to 512 printable characters')
})

test('a validation error does not reveal a secret', () => {
  const refused = (): void =>
    checkNodeShape({ http: { listen: '127.0.0.1:0', token: 'my secret token of mine' } })
  expect(refused).toThrow(
    /^http.token is a string of 23 characters \(value hidden\)\. Expected a secret of 16 to 512/,
  )
  expect(refused).not.toThrow('of mine')
  expect(() => checkNodeShape({ mesh: { secret: ['the old one', 'the new one', 'the next one'] } })).toThrow(
    /^mesh.secret is an array \(value hidden\)\. Expected a string of at least 16/,
  )
})

test.each<[string, object, RegExp]>([
  [
    'names',
    Object.fromEntries(Array.from({ length: 30_000 }, (_, i) => [`o${i}`, i])),
    /^o0 is not a known option\. /,
  ],
  ['tags', { tags: new Array(1_000_000).fill('a') }, /^tags is .*\. Expected an array of at most 20 tags\.$/],
  ['a long name', { ['x'.repeat(3_000_000)]: 1 }, /^x{97}\.\.\. is not a known option\. /],
])('oversized input is rejected quickly: %s', (_, task, message) => {
  expect(cpuMsOf(() => expect(() => checkTaskShape({ name: 'x', ...task })).toThrow(message))).toBeLessThan(
    1000,
  )
})

test('the first unknown nested option is reported with the valid options', () => {
  const keep = Object.fromEntries(Array.from({ length: 9 }, (_, i) => [`x${i}`, i]))
  expect(() => checkTaskShape({ name: 'x', keep })).toThrow(
    'keep.x0 is not a known option. Valid options: age, runs',
  )
})

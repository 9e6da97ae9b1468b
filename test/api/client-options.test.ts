import { describe, expect, test } from 'vitest'
import { type CreateClientOptions, createClient, type Handlers } from '../../src/index.ts'
import { freePort } from '../support/free-port.ts'
import { SECRET } from '../support/loopback-nodes.ts'

const mesh = { secret: SECRET }

test('createClient reports the addresses that it could not reach, and can be aborted', async () => {
  const join = [`127.0.0.1:${await freePort()}`]
  await expect(createClient({ join, mesh, waitMs: 300 })).rejects.toMatchObject({
    code: 'NOT_CONNECTED',
    message: expect.stringContaining(`${join[0]} (connection refused)`),
  })
  const signal = AbortSignal.timeout(300)
  await expect(createClient({ join, mesh, signal })).rejects.toMatchObject({ code: 'ABORTED' })
})

describe('an invalid client option', () => {
  const join = ['127.0.0.1:7400']
  test.each<[string, object, string, string]>([
    ['no addresses', {}, 'join', 'an array of node addresses, or an array with one join token'],
    ['an empty list', { join: [] }, 'join', '1 to 100 node addresses'],
    ['what is no address', { join: ['a b'] }, 'join[0]', 'host and port'],
    ['port 0', { join: ['127.0.0.1:0'] }, 'join[0]', 'the port that the node listens on'],
    [
      'a token that is none',
      { join: ['crl1.what'] },
      'token',
      'Copy the complete output of `carillon token`',
    ],
    ['a token and an address', { join: ['crl1.what', ...join] }, 'join', 'only the join token'],
    [
      'a malformed token and a secret',
      { join: ['crl1.what'], mesh: { secret: SECRET } },
      'token',
      'malformed',
    ],
    ['no secret', { join }, 'mesh.secret', 'join with a token'],
    [
      'a variable that is not set',
      { join, mesh: { secret: undefined } },
      'mesh.secret',
      'an environment variable',
    ],
    ['a short secret', { join, mesh: { secret: 'short' } }, 'mesh.secret', '16 characters'],
    [
      'an option of nodes',
      { join, mesh: { secret: SECRET, expect: 3 } },
      'mesh.expect',
      'not a known option',
    ],
    ['no function', { join, mesh: { secret: SECRET }, handlers: { a: 1 } }, 'handlers["a"]', 'a function'],
    [
      'a wait of 0',
      { join, mesh: { secret: SECRET }, waitMs: 0 },
      'waitMs',
      'milliseconds from 1 to 86400000',
    ],
  ])('is rejected with the expected value: %s', async (_, options, field, text) => {
    await expect(createClient(options as CreateClientOptions<Handlers>)).rejects.toMatchObject({
      code: 'INVALID',
      field,
      message: expect.stringContaining(text),
    })
  })
})

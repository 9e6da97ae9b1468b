import { expect, test } from 'vitest'
import { meshSecretIn, meshSettings, parseJoinSettings } from '../../../src/api/options/mesh-options.ts'

const SECRET = 'a secret of many letters'

test('mesh.secret accepts the contents of a MESH_SECRET file', () => {
  const secretsOf = (secret: string) => parseJoinSettings(['a.example'], { secret }).secrets
  expect(secretsOf(SECRET)).toEqual([SECRET])
  expect(secretsOf(`{"mesh":"carillon","secrets":["${SECRET}","the secret before it"]}\n`)).toEqual([
    SECRET,
    'the secret before it',
  ])
  expect(() => secretsOf('{"mesh":"carillon","sec')).toThrow('the full contents of the file')
})

test('a secret with a trailing newline also matches without the newline', () => {
  const secretsOf = (secret: string) => parseJoinSettings([], { secret }).secrets
  expect(secretsOf(`${SECRET}\r\n`)).toEqual([`${SECRET}\r\n`, SECRET])
  expect(secretsOf('sixteen letters\n')).toEqual(['sixteen letters\n'])
})

test('whitespace around an address or token is trimmed', () => {
  expect(parseJoinSettings(['a.example\n', ' a.example:7400'], {}).join).toEqual([
    'a.example',
    'a.example:7400',
  ])
  expect(parseJoinSettings(['crl1.abc\r\n'], {}).token).toBe('crl1.abc')
  const settings = meshSettings({ listen: '0.0.0.0:7400\n', advertise: 'a.example\r\n' })
  expect(settings).toMatchObject({ listen: '0.0.0.0:7400', advertise: 'a.example', movesPort: false })
  expect(meshSettings({ join: ['local\n'] })).toMatchObject({ listen: '127.0.0.1', join: ['local'] })
})

test('a database URL in join is rejected without being echoed', () => {
  const url = 'postgres://app:hidden@db.internal/app'
  const refused = () => parseJoinSettings([url], { secret: SECRET })
  expect(refused).toThrow(/^join\[0\] is a database URL\. .* HTTP API .* start a node with this URL/)
  expect(refused).not.toThrow(/hidden/)
})

test('CARILLON_PREVIOUS_SECRET adds the old secret, as text or as the contents of a MESH_SECRET file', () => {
  const next = 'a new secret, with a comma'
  for (const previous of [
    SECRET,
    `${SECRET}\n`,
    `${JSON.stringify({ mesh: 'carillon', secrets: [SECRET] })}\n`,
  ])
    expect(meshSecretIn({ CARILLON_SECRET: next, CARILLON_PREVIOUS_SECRET: previous })).toEqual([
      next,
      SECRET,
    ])
  expect(meshSecretIn({ CARILLON_SECRET: next, CARILLON_PREVIOUS_SECRET: '' })).toBe(next)
  expect(() => meshSecretIn({ CARILLON_SECRET: next, CARILLON_PREVIOUS_SECRET: next })).toThrow(
    'has the same secret',
  )
  expect(() => meshSecretIn({ CARILLON_PREVIOUS_SECRET: SECRET })).toThrow('is set without CARILLON_SECRET')
  expect(() => meshSecretIn({ CARILLON_SECRET: next, CARILLON_PREVIOUS_SECRET: 'short' })).toThrow(
    'CARILLON_PREVIOUS_SECRET is a string of 5 characters',
  )
})

test("listen: 'database' without a store is rejected, instead of being resolved as a host name", () => {
  expect(() => meshSettings({ listen: 'database' })).toThrow("listen: 'database' requires store")
})

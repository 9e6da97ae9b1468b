import { expect, test } from 'vitest'
import { entrySettings, meshSettings } from '../../src/api/mesh-options.ts'

const SECRET = 'a secret of many letters'

test('the whole text of a MESH_SECRET is taken for the secrets in it', () => {
  const secretsOf = (secret: string) => entrySettings(['a.example'], { secret }).secrets
  expect(secretsOf(SECRET)).toEqual([SECRET])
  expect(secretsOf(`{"mesh":"carillon","secrets":["${SECRET}","the secret before it"]}\n`)).toEqual([
    SECRET,
    'the secret before it',
  ])
  expect(() => secretsOf('{"mesh":"carillon","sec')).toThrow('the full contents of the file')
})

test('a secret with a line end behind it is known without it, too', () => {
  const secretsOf = (secret: string) => entrySettings([], { secret }).secrets
  expect(secretsOf(`${SECRET}\r\n`)).toEqual([`${SECRET}\r\n`, SECRET])
  expect(secretsOf('sixteen letters\n')).toEqual(['sixteen letters\n'])
})

test('a line end behind an address or a token is none of it', () => {
  expect(entrySettings(['a.example\n', ' a.example:7400'], {}).join).toEqual(['a.example', 'a.example:7400'])
  expect(entrySettings(['crl1.abc\r\n'], {}).token).toBe('crl1.abc')
  const settings = meshSettings({ listen: '0.0.0.0:7400\n', advertise: 'a.example\r\n' })
  expect(settings).toMatchObject({ listen: '0.0.0.0:7400', advertise: 'a.example', movesPort: false })
  expect(meshSettings({ join: ['local\n'] })).toMatchObject({ listen: '127.0.0.1', join: ['local'] })
})

test('the URL of a database is no address to join at, and is not repeated', () => {
  const url = 'postgres://app:hidden@db.internal/app'
  const refused = () => entrySettings([url], { secret: SECRET })
  expect(refused).toThrow(/^join\[0\] is a database URL\. .* HTTP API .* start a node with this URL/)
  expect(refused).not.toThrow(/hidden/)
})

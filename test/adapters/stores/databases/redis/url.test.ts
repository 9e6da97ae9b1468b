import fc from 'fast-check'
import { expect, test } from 'vitest'
import { checkJoinAddress } from '../../../../../src/adapters/network/addresses.ts'
import { databaseName } from '../../../../../src/adapters/stores/databases/database-server.ts'
import { parseSentinelUrl } from '../../../../../src/adapters/stores/databases/redis/url.ts'
import { redact, redactUrl } from '../../../../../src/lib/redact.ts'

test('a Sentinel URL has default ports, a database number and two logins', () => {
  const url = 'rediss+sentinel://ann:a:b@a,[::1]:7/main/3?sentinelUsername=bob&sentinelPassword=c+d='
  expect(parseSentinelUrl(url)).toEqual({
    sentinels: [
      { host: 'a', port: 26379 },
      { host: '::1', port: 7 },
    ],
    ...{ masterName: 'main', database: 3, usesTls: true },
    login: { username: 'ann', password: 'a:b' },
    sentinelLogin: { username: 'bob', password: 'c+d=' },
  })
  expect(databaseName(url)).toBe('rediss+sentinel://ann@a,[::1]:7/main/3')
})

test.each(['redis://host', 'rediss://host/3?db=3&tls=true', 'rediss://ann:a,b@host:1/2?c=d,e'])(
  '%s is left to the driver',
  url => {
    expect(parseSentinelUrl(url)).toBeUndefined()
  },
)

test.each([
  ['a', '/MASTER_NAME or'],
  ['a/main/x', '/MASTER_NAME or'],
  ['/main', 'invalid sentinel address'],
  ['a,/main', 'invalid sentinel address'],
  ['a:65536/main', 'invalid sentinel address'],
  ['ann:1/2@a/main', 'Percent-encode'],
  ['a/0#main', 'Percent-encode'],
  [':100%@a/main', '%25'],
  ['a/main?password=b', 'a parameter other than'],
  ['a/main?sentinelUsername=bob', 'without a sentinelPassword'],
])('redis+sentinel://%s is rejected', (rest, reason) => {
  expect(() => parseSentinelUrl(`redis+sentinel://${rest}`)).toThrow(reason)
})

test.each([
  'main&sentinelPassword=hidden',
  'main;sentinelPassword=hidden/1',
  'main&sentinelPassword:hidden',
  'main%3FsentinelPassword%3Dhidden',
])('the misplaced parameter in the path %s is rejected and not shown', path => {
  expect(() => parseSentinelUrl(`redis+sentinel://a/${path}`)).toThrow(/^(?!.*hidden).*Put a \? before/)
})

test.each([
  ['redis://host?db=3', 'Put the number in the path'],
  ['redis://host/3?tls=true', 'rediss://'],
  ...['#', '/', '?'].map(each => [`redis://ann:a${each}b@host`, 'Percent-encode']),
])('%s is rejected with advice', (url, advice) => {
  expect(() => parseSentinelUrl(url as string)).toThrow(advice)
})

test('a Sentinel URL in join gets the hint for database URLs', () => {
  expect(() => checkJoinAddress('redis+sentinel://a/main', 'join')).toThrow('a database URL')
})

test('every percent-encoded password is read back', () => {
  fc.assert(
    fc.property(fc.string({ unit: 'grapheme' }), password => {
      const encoded = encodeURIComponent(password)
      const parsed = parseSentinelUrl(`redis+sentinel://:${encoded}@a,b/main?sentinelPassword=${encoded}`)
      expect([parsed?.login.password, parsed?.sentinelLogin.password]).toEqual([password, password])
    }),
  )
})

test('no error or name shows a password that was not percent-encoded', () => {
  const password = fc
    .array(fc.constantFrom(...'@/?#&:,%=1', 'hidden', 'hidden'), { minLength: 1, maxLength: 6 })
    .map(parts => parts.join(''))
  const hosts = fc.constantFrom('a', 'a:1', 'a:1,b:2')
  fc.assert(
    fc.property(password, hosts, fc.boolean(), (secret, list, isParameter) => {
      const url = isParameter
        ? `redis+sentinel://${list}/main?sentinelPassword=${secret}`
        : `redis+sentinel://ann:${secret}@${list}/main`
      const shown = [redactUrl(url), databaseName(url)]
      try {
        shown.push(JSON.stringify(parseSentinelUrl(url)?.sentinels), parseSentinelUrl(url)?.masterName ?? '')
      } catch (error) {
        expect(error).toMatchObject({ code: 'INVALID' })
        shown.push(String(error))
      }
      expect(shown.join('\n')).not.toContain('hidden')
    }),
    { numRuns: 5000 },
  )
})

test.each([
  'redis+sentinel://ann:hidden@a:1,b:2/main?sentinelPassword=hidden',
  'redis+sentinel://hidden@a/main',
])('logs mask the passwords of %s', url => {
  expect(redact(`cannot use ${url}`)).not.toContain('hidden')
})

import { expect, test } from 'vitest'
import { addressOf } from '../../../../src/adapters/databases/etcd/address.ts'

test('a URL names members, a user and a prefix', () => {
  expect(addressOf('etcds://ann:a%2Fb:c@d@one,two:1,[::1]:2/apps/mail/')).toMatchObject({
    name: 'etcds://ann@one,two:1,[::1]:2/apps/mail/',
    origins: ['https://one:2379', 'https://two:1', 'https://[::1]:2'],
    prefix: '/apps/mail/',
    user: { name: 'ann', password: 'a/b:c@d' },
  })
  expect(addressOf('etcd://one')).toMatchObject({
    origins: ['http://one:2379'],
    prefix: '/carillon/',
    user: undefined,
  })
})

test.for([
  ['etcd://', 'no URL like'],
  ['etcd://ann:hidden@one,/a', 'no URL like'],
  ['etcd://ann:hidden@one:99999', 'no URL like'],
  ['etcd://ann:12/hidden@one', 'write / ? # as'],
  ['etcd://ann:12?hidden@one', 'write / ? # as'],
  ['etcd://ann:hidden%@one', 'write % as %25'],
  ['etcd://ann:hidden@one/a*', 'may have letters'],
  [`etcd://ann:hidden@one/${'a'.repeat(100)}`, '100 at most'],
  ['etcds://one?password=hidden', 'may be cacert, cert, key'],
  ['etcd://ann:hidden@one?cacert=a', 'begin it with etcds://'],
  ['etcds://ann:hidden@one?cert=a', 'needs both cert and key'],
  ['etcds://one?key=hidden&cert=a', "the file at key of etcds://one can't be read: ENOENT"],
] as const)('%s is refused without what it hides', ([url, words]) => {
  const read = (): unknown => addressOf(url).tls()
  expect(read).toThrow(expect.objectContaining({ code: 'INVALID', field: 'store' }))
  expect(read).toThrow(words)
  expect(read).not.toThrow('hidden')
})

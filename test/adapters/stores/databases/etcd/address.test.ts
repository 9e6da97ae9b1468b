import { expect, test } from 'vitest'
import { parseEtcdUrl } from '../../../../../src/adapters/stores/databases/etcd/address.ts'

test('a URL names members, a user and a prefix', () => {
  expect(parseEtcdUrl('etcds://ann:a%2Fb:c@d@one,two:1,[::1]:2/apps/mail/')).toMatchObject({
    name: 'etcds://ann@one,two:1,[::1]:2/apps/mail/',
    origins: ['https://one:2379', 'https://two:1', 'https://[::1]:2'],
    prefix: '/apps/mail/',
    user: { name: 'ann', password: 'a/b:c@d' },
  })
  expect(parseEtcdUrl('etcd://one')).toMatchObject({
    origins: ['http://one:2379'],
    prefix: '/carillon/',
    user: undefined,
  })
})

test.for([
  ['etcd://', 'expected an etcd URL'],
  ['etcd://ann:hidden@one,/a', 'expected an etcd URL'],
  ['etcd://ann:hidden@one:99999', 'expected an etcd URL'],
  ['etcd://ann:12/hidden@one', 'encode / ? # as'],
  ['etcd://ann:12?hidden@one', 'encode / ? # as'],
  ['etcd://ann:hidden%@one', 'encode % as %25'],
  ['etcd://ann:hidden@one/a*', 'letters, digits or _ . / -'],
  [`etcd://ann:hidden@one/${'a'.repeat(100)}`, 'at most 100'],
  ['etcds://one?password=hidden', 'Valid parameters: cacert, cert, key'],
  ['etcd://ann:hidden@one?cacert=a', 'Start the URL with etcds://'],
  ['etcds://ann:hidden@one?cert=a', 'needs both cert and key'],
  ['etcds://one?key=hidden&cert=a', 'cannot read the key file of etcds://one: ENOENT'],
] as const)('%s is rejected without revealing secrets', ([url, words]) => {
  const read = (): unknown => parseEtcdUrl(url).tls()
  expect(read).toThrow(expect.objectContaining({ code: 'INVALID', field: 'store' }))
  expect(read).toThrow(words)
  expect(read).not.toThrow('hidden')
})

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { splitNamespace } from '../../../../src/adapters/stores/databases/namespace.ts'

test.for([
  ['postgres://db/app?schema=public', 'postgres://db/app?schema=public', undefined],
  ['redis://cache?namespace=pr_7', 'redis://cache', 'pr_7'],
  ['mongodb://a,b/app?namespace=mail&replicaSet=rs0', 'mongodb://a,b/app?replicaSet=rs0', 'mail'],
  ['postgres://db/app?sslmode=require?namespace=mail', 'postgres://db/app?sslmode=require', 'mail'],
  ['postgres://db/app&Namespace=mail', 'postgres://db/app', 'mail'],
] as const)('splits %s', ([given, url, namespace]) => {
  expect(splitNamespace(given)).toEqual({ url, namespace })
})

test.for(['', '=', '=Mail', '=a-b', '=a;b', '=a&namespace=b', `=${'a'.repeat(31)}`])(
  'rejects ?namespace%s',
  rest => {
    expect(() => splitNamespace(`postgres://db/app?namespace${rest}`)).toThrow('invalid namespace')
  },
)

test('keeps all other parameters, wherever the namespace stands', () => {
  const parameters = fc.array(fc.tuple(fc.string({ maxLength: 8 }), fc.string()))
  fc.assert(
    fc.property(parameters, parameters, (before, after) => {
      const query = new URLSearchParams([...before, ['namespace', 'mail'], ...after])
      const { url, namespace } = splitNamespace(`postgres://db/app?${query}`)
      expect([namespace, [...new URL(url).searchParams]]).toEqual(['mail', [...before, ...after]])
    }),
  )
})

import { expect, test } from 'vitest'
import { completeLicence } from '../../scripts/package/licences.ts'

const linkOnly = { name: 'example', version: '1.0.0', text: 'See the LICENSE file in the repository.' }

test.each(['MIT', 'ISC', 'BSD-2-Clause', 'GPL-3.0-only', 'Apache-2.0 AND MIT'])(
  'the build rejects a package under %s that only links to its licence',
  license => {
    expect(() => completeLicence({ ...linkOnly, license })).toThrow('Cannot bundle example 1.0.0')
  },
)

test('the build rejects an MIT text without a copyright line', () => {
  const text = 'Permission is hereby granted. The above\ncopyright notice shall be included.'
  expect(() => completeLicence({ ...linkOnly, license: 'MIT', text })).toThrow('Cannot bundle')
})

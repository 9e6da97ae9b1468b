import { expect, test } from 'vitest'
import { parseAddress } from '../../src/api/options/node-options.ts'

test.each<[string, object]>([
  ['127.0.0.1:7410', { host: '127.0.0.1', port: 7410 }],
  ['[::1]:0', { host: '::1', port: 0 }],
  ['localhost:7410', { host: 'localhost', port: 7410 }],
])('parseAddress accepts %s', (text, address) => {
  expect(parseAddress(text, 'http')).toEqual(address)
})

test.each<[string, RegExp]>([
  ['[fe80::1%eth0]:7410', /Remove the interface name/],
  ['127.0.0.1', /host and port, like '127.0.0.1:7410'/],
  ['7410', /host and port, like/],
  ['127.0.0.1:65536', /host and port, like/],
  ['http://127.0.0.1:7410', /host and port, like/],
])('parseAddress rejects %s', (text, message) => {
  expect(() => parseAddress(text, 'http')).toThrow(message)
})

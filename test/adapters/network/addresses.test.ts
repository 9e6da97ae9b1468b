import { expect, test } from 'vitest'
import { parseAddress } from '../../../src/adapters/network/addresses.ts'
import { isCarillonError } from '../../../src/errors.ts'

test.each<[string, string, number]>([
  ['10.0.0.2:7400', '10.0.0.2', 7400],
  ['10.0.0.2', '10.0.0.2', 7400],
  ['node-1.example:80', 'node-1.example', 80],
  ['[::1]:7401', '::1', 7401],
  ['fd00::2', 'fd00::2', 7400],
  ['fe80.example', 'fe80.example', 7400],
  ['feed::1', 'feed::1', 7400],
])('%s is an address', (text, host, port) => {
  expect(parseAddress(text, 'listen')).toEqual({ host, port })
})

test.each<[string, RegExp]>([
  ['fe80::1%eth0', /a link-local address .* '\[::\]:7400'/],
  ['[fe80::1%25eth0]:7400', /a link-local address/],
  ['FE80::1', /a link-local address/],
  ['[febf::1]:7400', /a link-local address/],
  ['fd00::2%eth0', /with an interface name/],
  ['http://10.0.0.2:7400', /host and port, like/],
  ['10.0.0.2:99999', /host and port, like/],
  ['', /host and port, like/],
  ['x '.repeat(1_000_000), /^.{0,350}$/],
])('%.30s is rejected with an explanation', (text, message) => {
  try {
    parseAddress(text, 'listen')
  } catch (error) {
    expect(isCarillonError(error, 'INVALID') && error.field === 'listen').toBe(true)
    expect((error as Error).message).toMatch(message)
    return
  }
  expect.unreachable()
})

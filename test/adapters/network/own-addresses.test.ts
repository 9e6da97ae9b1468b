import { expect, test } from 'vitest'
import { hostToBind, type Interfaces, OwnAddresses } from '../../../src/adapters/network/own-addresses.ts'

type Host = Record<string, string[]>

function interfacesOf(host: Host): () => Interfaces {
  return () => ({
    lo: ['127.0.0.1', '::1'].map(address => ({ address, internal: true })),
    ...Object.fromEntries(
      Object.entries(host).map(([name, all]) => [name, all.map(address => ({ address, internal: false }))]),
    ),
  })
}

function listening(at: string, host: Host): OwnAddresses {
  return new OwnAddresses({ host: at, port: 7400 }, interfacesOf(host))
}

test('container bridges come after the other interfaces', () => {
  const own = listening('0.0.0.0', {
    docker0: ['172.17.0.1'],
    'br-0123456789ab': ['172.18.0.1'],
    br0: ['10.0.0.2', 'fd00::2'],
  })
  expect(own.current).toEqual(['10.0.0.2:7400', '172.17.0.1:7400', '172.18.0.1:7400'])
})

test.each(['vEthernet (WSL)', 'bridge100'])("the bridge %s comes after a laptop's network", name => {
  const own = listening('0.0.0.0', { [name]: ['172.17.0.1'], 'Wi-Fi': ['10.0.0.2'] })
  expect(own.current).toEqual(['10.0.0.2:7400', '172.17.0.1:7400'])
})

test('temporary IPv6 addresses come after the first address of every interface', () => {
  const own = listening('::', { eth0: ['10.0.0.2', 'fd00::1', 'fd00::2', 'fe80::1'], wg0: ['10.8.0.2'] })
  expect(own.current).toEqual(['10.0.0.2:7400', '[fd00::1]:7400', '10.8.0.2:7400', '[fd00::2]:7400'])
})

test('the address that first reached another host stays first', () => {
  const own = listening('0.0.0.0', { a: ['172.17.0.1'], b: ['172.18.0.1'], c: ['10.0.0.2'], d: ['10.8.0.2'] })
  own.connected('172.18.0.1', '172.18.0.1')
  own.connected('127.0.0.1', '127.0.0.1')
  own.connected('10.8.0.2', '10.8.0.3')
  own.connected('10.0.0.2', '10.0.0.3')
  own.connected('10.8.0.2', '10.8.0.4')
  expect(own.current).toEqual(['10.8.0.2:7400', '10.0.0.2:7400', '172.18.0.1:7400', '172.17.0.1:7400'])
})

test('a new address replaces the old one, but an offline host keeps its addresses', () => {
  const host: Host = { eth0: ['10.0.0.2'] }
  const own = listening('0.0.0.0', host)
  own.connected('10.0.0.2', '10.0.0.3')
  host.eth0 = []
  own.refresh()
  expect(own.current).toEqual(['10.0.0.2:7400'])
  host.eth0 = ['10.0.0.9']
  own.connected('10.0.0.9', '10.0.0.3')
  expect(own.current).toEqual(['10.0.0.9:7400'])
})

test('a node that listens on one address advertises only that address', () => {
  const own = listening('10.0.0.2', { eth0: ['10.0.0.2'], wg0: ['10.8.0.2'] })
  own.connected('10.8.0.2', '10.8.0.3')
  expect(own.current).toEqual(['10.0.0.2:7400'])
})

test('a host without a network advertises loopback until it gets an address', () => {
  const host: Host = {}
  const own = listening('0.0.0.0', host)
  expect(own.current).toEqual(['127.0.0.1:7400'])
  host.eth0 = ['10.0.0.2']
  own.refresh()
  expect(own.current).toEqual(['10.0.0.2:7400'])
})

test.each<[string, Host, string]>([
  ['only IPv6', { eth0: ['fd00::2', '169.254.0.2'] }, '::'],
  ['IPv6 and a container bridge', { eth0: ['fd00::2'], docker0: ['172.17.0.1'] }, '::'],
  ['both families', { eth0: ['fd00::2', '10.0.0.2'] }, '0.0.0.0'],
  ['no network', { eth0: ['fe80::1'] }, '0.0.0.0'],
])('0.0.0.0 includes IPv6 only if IPv4 reaches no other host: %s', (_, host, bound) => {
  expect(hostToBind('0.0.0.0', interfacesOf(host))).toBe(bound)
  expect(hostToBind('127.0.0.1', interfacesOf(host))).toBe('127.0.0.1')
})

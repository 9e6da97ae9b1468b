import { beforeEach, expect, test } from 'vitest'
import { Gateways } from '../../../src/engine/client/gateways.ts'
import { DEFAULT_CLIENT_OPTIONS } from '../../../src/engine/config.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import type { Network } from '../../../src/ports/network.ts'

let done: string[]
let gateways: Gateways

function make(join: readonly string[]): void {
  done = []
  const note = (what: string) => (name: string) => void done.push(`${what} ${name}`)
  const network = { connect: note('connect'), forget: note('forget'), disconnect: note('disconnect') }
  const ports = { network: network as unknown as Network, clock: { monotonic: () => 0 } as Clock }
  const random = { float: () => 0, bytes: (count: number) => new Uint8Array(count) }
  gateways = new Gateways({ ...ports, random }, { ...DEFAULT_CLIENT_OPTIONS, spares: 1 }, join)
  gateways.dial()
}

beforeEach(() => make(['one', 'two', 'three']))

test('a surplus gateway is disconnected and not dialled again', () => {
  expect(done.splice(0)).toEqual(['connect one', 'connect two', 'connect three'])
  expect(gateways.connected('a', 'one')).toBe(true)
  expect(gateways.connected('b', 'two')).toBe(true)
  expect(done.splice(0)).toEqual(['forget three'])
  expect(gateways.connected('c', 'three')).toBe(false)
  expect(done).toEqual(['forget three', 'disconnect c'])
})

test('all nodes behind one DNS name stay connected', () => {
  make(['a.name'])
  for (const node of ['a', 'b', 'c']) expect(gateways.connected(node, 'a.name')).toBe(true)
  gateways.dial()
  expect(done).toEqual(['connect a.name'])
  gateways.disconnected('b', 'reset')
  expect(done).toEqual(['connect a.name'])
})

test('haveAllRejected is true only if every address rejected the client and no node is connected', () => {
  for (const address of ['one', 'two']) gateways.dialFailed(address, 'rejected')
  expect(gateways.haveAllRejected).toBe(false)
  gateways.dialFailed('three', 'rejected')
  expect(gateways.haveAllRejected).toBe(true)
  gateways.connected('a', 'one')
  expect(gateways.haveAllRejected).toBe(false)
})

test('discovered addresses are capped, and each list replaces the previous list', () => {
  make(['seed'])
  gateways.setDiscovered(Array.from({ length: 1500 }, (_, i) => `old-${i}`))
  expect(gateways.text).toMatch(/^seed .* and 991 more$/)
  gateways.setDiscovered(['new'])
  expect(gateways.text).toBe('seed (no answer yet), new (no answer yet)')
})

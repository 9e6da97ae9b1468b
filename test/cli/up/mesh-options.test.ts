import { expect, test } from 'vitest'
import { Flags, type FlagValues } from '../../../src/cli/flags.ts'
import { UP_COMMANDS } from '../../../src/cli/specs/up.ts'
import { meshOptions as leftOpen, nodeText, portFallbackNotice } from '../../../src/cli/up/mesh-options.ts'

/** Builds the mesh options as `up` does. */
function meshOptions(values: FlagValues, env: Record<string, string>): object {
  const flags = new Flags(UP_COMMANDS[0]?.options, values)
  return { ...flags.options<object>(), ...leftOpen(flags, env) }
}

test('a standalone node gets no mesh options', () => {
  expect(meshOptions({}, { CARILLON_SECRET: 'what only nodes know' })).toEqual({})
})

test('a joining node listens on all addresses and uses CARILLON_SECRET', () => {
  const options = meshOptions({ join: ['10.0.0.1:7400'] }, { CARILLON_SECRET: 'what only nodes know' })
  expect(options).toEqual({
    listen: '0.0.0.0',
    join: ['10.0.0.1:7400'],
    mesh: { secret: 'what only nodes know' },
  })
})

test('a missing or empty CARILLON_SECRET sets no secret option', () => {
  for (const env of [{}, { CARILLON_SECRET: '' }])
    expect(meshOptions({ listen: '127.0.0.1:7400' }, env)).toEqual({ listen: '127.0.0.1:7400', mesh: {} })
})

test('for a node that joins on this host only, createNode chooses the address', () => {
  expect(meshOptions({ join: ['local'] }, {})).toEqual({ join: ['local'], mesh: {} })
  for (const join of [['mdns'], ['local', 'mdns']])
    expect(meshOptions({ join }, {})).toEqual({ listen: '0.0.0.0', join, mesh: {} })
  const moved = portFallbackNotice({ address: '127.0.0.1:41233', slot: undefined }, { join: ['local'] })
  expect(moved).toMatch(/^port 7400 is taken/)
})

test('each mesh flag sets its option', () => {
  const values = { listen: ':7400', advertise: 'a.example:7400', mesh: 'night', expect: '3', zone: 'north' }
  expect(meshOptions(values, {})).toEqual({
    listen: ':7400',
    advertise: 'a.example:7400',
    mesh: { name: 'night', expect: 3, zone: 'north' },
  })
})

test('--ownership, --own-token-only, --profile and --durability set their options', () => {
  const plain = { listen: ':7400', profile: 'economy', durability: 'interval' }
  expect(meshOptions({ ...plain, ownership: 'single', ownTokenOnly: true }, {})).toEqual({
    ...plain,
    mesh: { ownership: 'single' },
    http: { ownTokenOnly: true },
  })
})

test('--network, --replicas and --weight set their options', () => {
  expect(meshOptions({ listen: ':7400', network: 'wan', replicas: '2', weight: '5' }, {})).toEqual({
    listen: ':7400',
    network: 'wan',
    mesh: { replicas: 2, weight: 5 },
  })
  expect(() => meshOptions({ listen: ':7400', replicas: '17' }, {})).toThrow('--replicas')
})

test.each(['advertise', 'mesh', 'expect', 'zone', 'replicas', 'weight', 'network'] as const)(
  '--%s without a mesh is a usage error',
  flag => {
    expect(() => meshOptions({ [flag]: '3' }, {})).toThrow(`--${flag} requires --listen or --join`)
  },
)

test('a non-numeric --expect is rejected', () => {
  expect(() => meshOptions({ listen: ':7400', expect: 'three' }, {})).toThrow('--expect')
})

test('the node description includes its address and slot', () => {
  expect(nodeText({ address: undefined, slot: undefined })).toBe('one node')
  expect(nodeText({ address: '0.0.0.0:7400', slot: undefined })).toBe('a node of a mesh, at 0.0.0.0:7400')
  const inSlot = { address: '0.0.0.0:7402', slot: 3 }
  expect(nodeText(inSlot, 'a.example')).toBe('a node of a mesh, at a.example:7402, in slot 3')
})

test('a port conflict is reported with the fallback port', () => {
  const at = (address: string, listen: string, slot?: number): string | undefined =>
    portFallbackNotice({ address, slot }, { listen })
  expect(at('0.0.0.0:41233', '0.0.0.0')).toMatch(/^port 7400 is taken .* listens on port 41233\./)
  expect(at('[::]:41233', '::', 2)).toMatch(/^port 7401 is taken/)
  for (const [address, listen] of [
    ['0.0.0.0:7400', '0.0.0.0'],
    ['127.0.0.1:41233', '127.0.0.1:0'],
    ['127.0.0.1:9000', '127.0.0.1:9000'],
  ] as const)
    expect(at(address, listen)).toBeUndefined()
  expect(portFallbackNotice({ address: undefined, slot: undefined }, {})).toBeUndefined()
})

/** Tests human-readable node names. */

import { afterEach, expect, test } from 'vitest'
import { instanceName } from '../../../../src/adapters/system/process-identity.ts'
import { nodeNamer } from '../../../../src/lib/text.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture | undefined

afterEach(() => bed?.stop())

async function named(names: readonly string[]): Promise<MeshFixture> {
  bed = new MeshFixture(names.length, { routed: true, names })
  bed.handle('work', (_, node) => node.sleep(5000))
  await bed.found()
  await bed.advance(1000)
  return bed
}

async function namesAt(bed: MeshFixture, { api }: FixtureNode): Promise<unknown[]> {
  const stores = (await bed.done(api.status())).mesh?.stores ?? []
  const names = stores.toSorted((a, b) => a.node.localeCompare(b.node)).map(({ name }) => name)
  expect((await bed.done(api.ring())).nodes.map(({ name }) => name)).toEqual(names)
  return names
}

test('a dead node keeps its name and can be forgotten by name', async () => {
  const bed = await named(['web.1', 'web.2', 'web.3'])
  const [first, , last] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  const told: string[] = []
  first.api.on('member', ({ name, state }) => told.push(`${name} ${state}`))
  last.crash()
  await bed.advance(2000)
  expect(await namesAt(bed, first)).toEqual(['web.1', 'web.2', 'web.3'])
  expect(told).toEqual(['web.3 away'])
  expect(await bed.done(first.api.forget('web.3'))).toMatchObject([{ node: 'n2' }])
  await bed.advance(2000)
  expect(told.at(-1)).toMatch(/ removed$/)
})

test('explain shows the node name, and runs can be filtered by it', async () => {
  const bed = await named(['web.1', 'web.2', 'web.3'])
  const { api } = bed.nodes[0] as FixtureNode
  await bed.done(api.schedule({ id: 'a', name: 'work' }))
  await bed.advance(1000)
  const name = `web.${bed.ownerOf('a').number + 1}`
  expect((await bed.done(api.explain('a'))).reasons[0]?.text).toContain(`running on node ${name} (`)
  await bed.advance(10_000)
  expect((await bed.done(api.runs({ node: name }).page())).runs).toHaveLength(1)
  expect((await bed.done(api.runs({ node: 'web.4' }).page())).runs).toHaveLength(0)
})

test.each([
  [
    ['web.1', 'web.1', 'web.2'],
    ['web.1 (n0)', 'web.1 (n1)', 'web.2'],
  ],
  [
    ['laptop', 'laptop', 'laptop'],
    [undefined, undefined, undefined],
  ],
])('the names %j are disambiguated or omitted', async (names, shown) => {
  const bed = await named(names)
  expect(await namesAt(bed, bed.nodes[1] as FixtureNode)).toEqual(shown)
})

test('an attempt is not attributed to a host that took over its node later', () => {
  const nameOf = nodeNamer([{ node: 'a-node-12345678', name: 'web.2' }])
  expect(nameOf('a-node-12345678', 'web.2/7-abcdef')).toBe('web.2')
  expect(nameOf('a-node-12345678', 'web.1/7-abcdef')).toBe('12345678')
})

test.each([
  [{ DYNO: 'web.1', HOSTNAME: 'a-uuid' }, 'web.1'],
  [{ FLY_MACHINE_ID: '148e', HOSTNAME: 'other' }, '148e'],
  [{ DYNO: '', HOSTNAME: 'pod 7/a' }, 'pod-7-a'],
  [{ HOSTNAME: '0.0.0.0' }, instanceName({})],
])('the environment %j gives the instance name %s', (env, name) => {
  expect(instanceName(env)).toBe(name)
})

import { expect, test } from 'vitest'
import { MeshRecord } from '../../../../src/adapters/stores/databases/mesh-record.ts'

const secrets = ['a'.repeat(32)]

function recordOf(stored?: object): MeshRecord {
  let text = stored && JSON.stringify(stored)
  return new MeshRecord({
    name: 'postgres://db/app',
    held: async () => [],
    identity: async () => 'here',
    readMeshRecord: async () => text,
    swapMeshRecord: async (before, next) => {
      if (before !== text) return false
      text = next
      return true
    },
  })
}

test('one of two concurrent names wins, and only previousName replaces it', async () => {
  const record = recordOf()
  await record.checkName({ name: 'script', isClient: true })
  const ends = await Promise.allSettled(['production', 'staging'].map(name => record.checkName({ name })))
  expect(ends.map(({ status }) => status)).toEqual(['fulfilled', 'rejected'])
  await record.checkName({ isClient: true })
  for (const other of [{}, { name: 'shop', previousName: 'staging' }, { name: 'script', isClient: true }])
    await expect(record.checkName(other)).rejects.toThrow('belongs to the mesh "production"')
  await record.checkName({ name: 'shop', previousName: 'production' })
  await expect(record.checkName({ name: 'production' })).rejects.toThrow('belongs to the mesh "shop"')
})

test.for([
  ['a dump', { name: 'production', home: 'elsewhere', copiedAt: null }],
  ['a dump of a copy', { name: 'production', home: 'elsewhere', isCopy: true, copiedAt: 1 }],
  ['a marked snapshot', { name: 'production', home: 'here', isCopy: true, copiedAt: null }],
  ['a dump of 0.4.0', { mesh: 'production', secrets, home: 'elsewhere' }],
] as const)('%s is a new copy, and takes a new name once', async ([, stored]) => {
  const from = Date.now()
  const record = recordOf(stored)
  await record.checkName({ name: 'staging' })
  expect(await record.copiedAt()).toBeGreaterThanOrEqual(from)
  await expect(record.checkName({ name: 'production' })).rejects.toMatchObject({ code: 'CONFLICT' })
})

test('records of 0.4.0 keep their nodes and alerts', async () => {
  const named = recordOf({ mesh: 'shop', secrets, home: 'here' })
  await expect(named.checkName({ name: 'staging' })).rejects.toMatchObject({ code: 'CONFLICT' })
  await named.checkName({})
  expect([await named.access(), await named.copiedAt()]).toEqual([{ name: 'shop', secrets }, undefined])
  await recordOf({ mesh: 'carillon', secrets }).checkName({ name: 'added later' })
  expect(await recordOf({ home: 'here', isCopy: true }).copiedAt()).toBe(0)
})

/** Versions 0.6.0 and 0.6.1 append this text to the name in format 2. */
const NAME_SUFFIX =
  ' (The mesh name is not the cause. Carillon 0.5.0 would ignore the deferred calls in this database. To roll back, first run Carillon 0.6.0 for a minute with `listen`, and without the `defer` option in any process.)'

test('a record in format 2 keeps its mesh name', async () => {
  const record = recordOf({ name: `shop${NAME_SUFFIX}`, home: 'here', copiedAt: null, format: 2 })
  await expect(record.checkName({ name: 'other' })).rejects.toThrow('belongs to the mesh "shop",')
  await record.checkName({ name: 'shop' })
})

test('a record in format 2 without a name accepts any name', async () => {
  const record = recordOf({ name: NAME_SUFFIX, home: 'here', copiedAt: null, format: 2 })
  await record.checkName({ name: 'shop' })
  await expect(record.checkName({ name: 'other' })).rejects.toThrow('belongs to the mesh "shop",')
})

test('a newer format is rejected', async () => {
  await expect(recordOf({ format: 3 }).checkName({})).rejects.toMatchObject({
    code: 'STORE_FORMAT',
    message: expect.stringContaining('has format 3'),
  })
})

test('only the second step of a rotation overwrites the stored secret', async () => {
  const record = recordOf({ mesh: 'mail', secrets })
  const [old, next] = [secrets[0], 'b'.repeat(32)]
  const keepsOld: boolean[] = []
  for (const configured of [[next], [old], [next, old], [old], [`${next}typo`], [next]]) {
    await record.discardRotated(configured)
    keepsOld.push((await record.access())?.secrets.includes(old) === true)
  }
  expect(keepsOld).toEqual([true, true, true, true, true, false])
  expect((await record.access())?.secrets).not.toContain(next)
})

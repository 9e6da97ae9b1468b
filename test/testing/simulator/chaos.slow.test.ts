import { afterEach, expect, test, vi } from 'vitest'
import { seedAssignment } from '../../../testing/seed.ts'
import { meshOf } from '../meshes.ts'

afterEach(() => void vi.unstubAllEnvs())

/** The handler takes no virtual time, so only an aimed crash can interrupt it. */
async function failureOf(seed: number | string) {
  const mesh = await meshOf({ seed })
  let effects = 0
  mesh.node.handle('job', async () => void effects++)
  await mesh.node.schedule(Array.from({ length: 12 }, (_, i) => ({ name: 'job', after: 1000 + i * 7000 })))
  const check = (): void => expect(effects).toBe(12)
  const error = await mesh.chaos({ for: '2m', faults: ['crash'], check }).catch((thrown: Error) => thrown)
  return { error: error as Error, runs: mesh.runs }
}

test('a failure lists the seed and the faults, and the environment variable replays it', async () => {
  const { error, runs } = await failureOf(17)
  expect(error.message).toMatch(
    /^expected 1\d to be 12.*\n\nReplay with CARILLON_TEST_SEED=17\. The faults were:\n {2}2026-01-01T00:00:0\S+ node 0 (crashes|loses power)\n {2}\S+ node 0 restarts\n/,
  )
  expect(error.cause).toMatchObject({ name: 'AssertionError' })
  expect((await failureOf(1)).runs).not.toEqual(runs)
  vi.stubEnv('CARILLON_TEST_SEED', '17')
  expect(await failureOf(1)).toMatchObject({ error: { message: error.message }, runs })
})

test.each([
  ['17', '17'],
  ['007', `'"007"'`],
  ["ann's seed", `'"ann\\u0027s seed"'`],
])('the seed %s is printed for a shell and read back', async (seed, printed) => {
  expect(seedAssignment(seed)).toBe(`CARILLON_TEST_SEED=${printed}`)
  vi.stubEnv('CARILLON_TEST_SEED', printed.replaceAll("'", ''))
  expect(await (await meshOf()).chaos({ for: 0 })).toMatchObject({ seed, faults: [] })
})

test('an error of the test mesh keeps its code, and gets the seed', async () => {
  const mesh = await meshOf({ handlerMs: 1, handlers: { hang: () => new Promise(() => undefined) } })
  await mesh.node.schedule({ name: 'hang', after: '1s' })
  await expect(mesh.chaos()).rejects.toMatchObject({
    code: 'STUCK',
    message: expect.stringContaining('CARILLON_TEST_SEED=1'),
  })
})

test('bad input is rejected', async () => {
  const mesh = await meshOf()
  await expect(mesh.chaos({ faults: ['partition'] })).rejects.toThrow('can have: crash, deploy, skew')
  await expect(mesh.chaos({ faults: [] })).rejects.toThrow(/^faults is/)
  await expect(mesh.chaos({ for: 'long' })).rejects.toThrow(/^for is 'long'/)
  await expect(mesh.chaos({ check: true as never })).rejects.toThrow(/^check is true/)
  const first = mesh.chaos({ for: 0 })
  await expect(mesh.chaos()).rejects.toThrow('Another chaos() call is in progress')
  await first
  mesh.crash(0)
  await expect(mesh.chaos()).rejects.toThrow('all nodes are down')
  vi.stubEnv('CARILLON_TEST_SEED', '17x')
  await expect(meshOf()).rejects.toThrow('CARILLON_TEST_SEED is "17x". Expected a number such as 17')
})

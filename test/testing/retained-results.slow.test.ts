/** Every returned value can be read for an hour, however busy its handler is. After that, `result()` rejects. */

import { expect, test } from 'vitest'
import type { Run } from '../../src/api/handlers/run.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

/** More than the 5,000 sampled runs and the 1,000 recent results of a handler. */
const COUNT = 6200
/** The first two runs are in the sample of the history. Runs 0 and 5,100 have a large result. */
const NUMBERS = [0, 1, 5100, 5101]
const resultOf = (n: number): string => `${n}`.padEnd(n % 5100 === 0 ? 60_000 : 0, '.')
const handlers = { work: (run: Run) => resultOf(run.payload as number) }

async function runAll(mesh: TestMesh): Promise<string[]> {
  const tasks = await mesh.node.schedule(
    Array.from({ length: COUNT }, (_, payload) => ({ name: 'work', payload })),
  )
  await mesh.advance('10s')
  return tasks.map(({ id }) => id)
}

function read(mesh: TestMesh, ids: readonly string[]): Promise<unknown[]> {
  const outcomeOf = (id: string) =>
    mesh.node.result(id).then(
      ({ result }) => result,
      ({ code }) => code,
    )
  return mesh.until(Promise.all(ids.map(outcomeOf)))
}

test('large and unsampled results last an hour, also after a crash', async () => {
  const mesh = await meshOf({ handlers })
  const all = await runAll(mesh)
  const ids = NUMBERS.map(n => all[n] as string)
  expect(await read(mesh, ids)).toEqual(NUMBERS.map(resultOf))
  await mesh.crash(0)
  await mesh.restart(0)
  await mesh.advance('58m')
  expect(await read(mesh, ids)).toEqual(NUMBERS.map(resultOf))
  await mesh.advance('5m')
  expect(await read(mesh, ids.slice(0, 3))).toEqual(['NO_RESULT', '1', 'NO_RESULT'])
  // A sampled run outlives its large result.
  expect(await mesh.node.runs(all[0] as string)).toMatchObject([
    { state: 'completed', resultError: expect.stringContaining('4 KiB') },
  ])
})

test('results survive the loss of their owner', async () => {
  const mesh = await meshOf({ nodes: 3, handlers })
  const ids = await runAll(mesh)
  await mesh.crash(1)
  await mesh.advance('30s')
  const wanted = ids.flatMap((id, i) => (i % 50 === 0 ? [{ id, result: resultOf(i) }] : []))
  const results = await read(
    mesh,
    wanted.map(({ id }) => id),
  )
  expect(results).toEqual(wanted.map(({ result }) => result))
})

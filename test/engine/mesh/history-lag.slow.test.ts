/** Reproduces a known bug (docs/reference/known-bugs.md). Remove `fails` when it is fixed. */

import { expect, test } from 'vitest'
import { MeshFixture } from './fixture.ts'

/** Lists the runs continuously while a node joins over a slow link. Returns the runs that a later list has omitted. */
async function vanishedRuns(seed: number): Promise<string[]> {
  const bed = new MeshFixture(1, { routed: true, seed: `joins${seed}` })
  bed.handle('work', () => undefined)
  await bed.found()
  const [first] = bed.nodes
  const joined = bed.add()
  await bed.restart(joined)
  bed.switch.disturb([first.host], [joined.host], { bytesPerMs: 50 })
  bed.switch.disturb([joined.host], [first.host], { bytesPerMs: 50 })
  const vanished: string[] = []
  const calls: Array<Promise<unknown>> = []
  const list = async () => {
    for (let before: string[] = []; calls.length < 400; await first.sleep(5)) {
      const ids = (await Array.fromAsync(first.api.runs({}))).map(({ id }) => id)
      vanished.push(...before.filter(id => !ids.includes(id)))
      before = ids
    }
  }
  const listing = list()
  while (calls.length < 400) {
    calls.push(first.api.schedule({ id: `t${calls.length}`, name: 'work' }))
    await bed.advance(15)
  }
  await bed.done(Promise.all([listing, ...calls]), 30_000)
  await bed.stop()
  return vanished
}

test.fails('a run that was listed stays listed while a node joins', async () => {
  for (let seed = 4; seed < 16; seed++) expect(await vanishedRuns(seed)).toEqual([])
})

/** A node on an old disk snapshot can form a majority with an outdated node, which forks the Raft log. */

import { expect, test } from 'vitest'
import { EXACTLY_ONCE, idsOf, StrictFixture } from '../strict/strict-fixture.ts'

test('the healthy nodes report a forked Raft log, and keep running exactly-once tasks', async () => {
  const bed = await StrictFixture.start({ work: () => 'done' })
  const [reverted, outdated, witness] = bed.nodes
  const runTasks = async (prefix: string): Promise<void> => {
    await bed.advance(15_000)
    const ids = idsOf(prefix, 40)
    await bed.done(bed.up[0].api.schedule(ids.map(id => ({ id, name: 'work', ...EXACTLY_ONCE }))), 20_000)
    await bed.advance(5000)
    for (const id of ids)
      expect(await bed.done(bed.up[0].api.runs(id))).toMatchObject([{ state: 'completed' }])
  }
  await runTasks('common')
  const snapshot = reverted.disk.snapshot()
  const entries = snapshot.ascending('', '\uffff', Number.POSITIVE_INFINITY)
  snapshot.close()

  // Each restart raises the witness's term, so that its log wins.
  for (let round = 0; round < 3; round++) {
    for (const node of bed.up) node.crash()
    for (const node of [reverted, witness]) await bed.restart(node)
    await bed.advance(15_000)
  }
  // Raft detects a conflict only between entries of different terms.
  await runTasks('witnessed')

  for (const node of bed.up) node.crash()
  reverted.wipe()
  reverted.disk.carryOut(
    [entries.map(([key, value]) => ({ type: 'put', key: Buffer.from(key, 'latin1'), value }))],
    true,
  )
  for (const node of [reverted, outdated]) await bed.restart(node)
  await runTasks('forked')

  reverted.crash()
  await bed.restart(witness)
  await bed.until(() => bed.failures.length > 0)
  expect(bed.failures.splice(0)).toMatchObject([{ type: 'refused', code: 'HISTORY_DIFFERS' }])
  await runTasks('healed')
  await bed.stop()
})

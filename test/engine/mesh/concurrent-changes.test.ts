/** Both sides of a partition change the same generation of an at-least-once task. */

import { expect, onTestFinished, test } from 'vitest'
import type { Node } from '../../../src/api/types.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture } from './fixture.ts'

type Call = (node: Node, id: string) => Promise<unknown>

const hour = (n: number) => BEGAN_AT + n * 3_600_000
const cancel: Call = (node, id) => node.cancel(id)
const undo: Call = (node, id) => node.skip(id, undefined, { undo: true })

function skip(n: number): Call {
  return (node, id) => node.skip(id, hour(n))
}

function schedule(payload: number): Call {
  return (node, id) => node.schedule({ id, name: 'work', cron: '0 * * * *', tz: 'UTC', payload })
}

/** By task id. The first hour is skipped before the partition. The calls of the first side come first. */
const CASES: Record<string, readonly [first: Call[], second: Call[], expected: object | null]> = {
  'cancel-then-skip': [[cancel], [skip(2)], null],
  'skips-then-cancel': [[skip(2), skip(3)], [cancel], null],
  'replacements-then-cancel': [[schedule(1), schedule(2)], [cancel], null],
  'cancel-then-replacement': [[cancel], [schedule(1)], { payload: 1 }],
  'skip-then-skip': [[skip(2)], [skip(3)], { nextAt: hour(4) }],
  'skips-then-skips': [[skip(2), skip(4), skip(6)], [skip(3), skip(5)], { nextAt: hour(7) }],
  'skip-then-replacement': [[skip(2)], [schedule(1)], { payload: 1, nextAt: hour(3) }],
  'undo-then-repeated-skip': [[undo], [skip(1)], { nextAt: hour(2) }],
  'skip-then-undo': [[skip(2)], [undo], { nextAt: hour(1) }],
}

test.each(['changes', 'records'])('cancels and skips survive a merge of %s', async exchanged => {
  const bed = new MeshFixture(2, { routed: true, replicas: 2 })
  onTestFinished(() => bed.stop())
  bed.handle('work')
  await bed.found()
  const [one, other] = bed.nodes as [FixtureNode, FixtureNode]
  async function execute({ api }: FixtureNode, id: string, calls: readonly Call[]): Promise<void> {
    for (const call of calls) await bed.done(call(api, id), 30_000)
    await bed.advance(100)
  }
  for (const id of Object.keys(CASES)) await execute(one, id, [schedule(0), skip(1)])
  bed.switch.partition([one.host], [other.host])
  await bed.advance(50_000)
  for (const [id, [first, second]] of Object.entries(CASES)) {
    await execute(one, id, first)
    await execute(other, id, second)
  }
  // A restart empties the send log.
  for (const node of exchanged === 'records' ? bed.nodes : []) {
    node.crash()
    await bed.restart(node)
  }
  bed.switch.heal()
  await bed.advance(40_000)
  for (const [id, [, , expected]] of Object.entries(CASES))
    expect.soft({ task: await bed.call(node => node.task(id)) }, id).toMatchObject({ task: expected })
  await bed.expectConverged()
})

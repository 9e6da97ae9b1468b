/** What a node of an earlier version would not keep to is refused while one is there. */

import { afterEach, beforeEach, expect, test } from 'vitest'
import { CarillonError } from '../../../src/errors.ts'
import { type BedNode, MeshBed } from './bed.ts'

let bed: MeshBed
let node: BedNode['api']

beforeEach(async () => {
  bed = new MeshBed(3, { routed: true })
  bed.handle('work')
  await bed.found()
  node = (bed.nodes[0] as BedNode).api
  const { calls } = (bed.nodes[2] as BedNode).engine
  const answer = calls.answer.bind(calls)
  calls.answer = async (asker, call, request, round) => {
    if (!['freeze-state', 'backfill'].includes(request.method)) return answer(asker, call, request, round)
    throw new CarillonError('INVALID', `unknown method "${request.method}"`, { field: 'method' })
  }
})

afterEach(() => bed.stop())

const REFUSED = { code: 'CONFLICT', message: expect.stringMatching(/^node n2 .* Upgrade all nodes first\.$/) }

test('a backfill is refused, whichever node owns the task', async () => {
  for (let i = 0; i < 12; i++) {
    await bed.done(node.schedule({ id: `t${i}`, name: 'work', every: '1h' }))
    await expect(bed.done(node.backfill(`t${i}`, { since: '1d' }))).rejects.toMatchObject({
      code: 'CONFLICT',
      message: expect.stringMatching(/does not support backfills.* Upgrade all nodes first\.$/),
    })
  }
})

test('a task with when is refused', async () => {
  const report = { id: 'report', name: 'work', when: { all: ['load'] } }
  await expect(bed.done(node.schedule(report))).rejects.toMatchObject(REFUSED)
  expect(await bed.done(node.task('report'))).toBeNull()
})

test('a freeze is refused, and nothing is frozen', async () => {
  await expect(bed.done(node.freeze({ for: '1h' }))).rejects.toMatchObject(REFUSED)
  for (const { engine } of bed.nodes) expect(engine.status.freeze).toBeUndefined()
})

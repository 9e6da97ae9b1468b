import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createTestMesh } from 'carillon/testing'
import { greet, tasks } from './handlers.ts'

const [pulse, morning] = tasks

test('the team is greeted at 09:00 on weekdays, across a daylight saving transition', async t => {
  const mesh = await createTestMesh({ startAt: '2026-03-27T00:00:00Z', handlers: { greet } })
  t.after(() => mesh.close())
  await mesh.node.schedule(morning)
  await mesh.advance('4 days')
  assert.deepEqual(
    mesh.ran('greet').map(run => [new Date(run.at).toISOString(), run.result]),
    [
      ['2026-03-27T08:00:00.000Z', 'hello, team'],
      ['2026-03-30T07:00:00.000Z', 'hello, team'],
    ],
  )
})

test('the pulse task keeps running after its node crashes', async t => {
  const mesh = await createTestMesh({ nodes: 3, handlers: { greet } })
  t.after(() => mesh.close())
  await mesh.node.schedule(pulse)
  await mesh.advance('7s')
  const [first] = mesh.runs
  assert(first)
  mesh.crash(first.node)
  await mesh.advance('1m')
  assert.equal(mesh.ran({ outcome: 'completed' }).length, 13)
})

/**
 * Records the responses that the nodes of a release send each other, for responses.test.ts. It keeps one response of each
 * structure.
 *
 * Usage: node record-responses.mjs CHECKOUT-OF-THE-RELEASE > responses-VERSION.jsonl
 */

import { globSync } from 'node:fs'
import { resolve } from 'node:path'
import { RESPONSES } from '../../../../src/model/wire/responses.ts'

const load = pattern => import(globSync(resolve(process.argv[2], pattern))[0])
const { createTestMesh } = await load('testing/index.ts')
const { PeerLink } = await load('src/**/peers/links.ts')

const structureOf = (value, path) =>
  typeof value === 'object' && value !== null
    ? Object.entries(value).flatMap(([key, each]) =>
        structureOf(each, `${path}.${key.replace(/^[0-9a-f]+$/, '')}`),
      )
    : [`${path} ${value === null ? 'null' : typeof value}`]

// Stack traces would put local paths into the recording.
Error.stackTraceLimit = 0

const seen = new Set()
const links = new Map()
const { call } = PeerLink.prototype
PeerLink.prototype.call = function (request, responder, round) {
  const { method } = request
  links.set(this.node, this)
  const answered = json => {
    const before = seen.size
    for (const field of [method, ...structureOf(JSON.parse(json), method)]) seen.add(field)
    if (method in RESPONSES && seen.size > before) console.log(`["${method}",${json}]`)
    responder.answered(json)
  }
  return call.call(this, request, { ...responder, answered }, round)
}

const mesh = await createTestMesh({ nodes: 3, seed: 1, handlerMs: 60_000 })
for (const node of mesh.nodes) {
  node.handle('quick', () => 1)
  node.handle('failing', () => Promise.reject(new Error('failed')))
  node.handle('slow', () => mesh.sleep('1h'), { limit: { concurrency: 3, rate: '100/h' } })
}
const { node } = mesh
const tasks = [
  { id: 'recurring', name: 'quick', every: '30s' },
  { id: 'dependent', name: 'quick', when: { all: ['recurring'] } },
  { id: 'dead', name: 'failing', retry: { max: 1 } },
  { id: 'hanging', name: 'slow', every: '10s' },
  { id: 'strict', name: 'slow', guarantee: 'exactly-once' },
  { id: 'unserved', name: 'nobody' },
]
for (const task of tasks) await node.schedule(task)
for (let i = 0; i < 3; i++) await node.schedule({ name: 'slow', tenant: 'acme', inOrder: true })
await node.recordChanges?.([{ by: 'ann', call: 'pause', id: 'dead' }])
await mesh.advance('100s')
// The call waits for the running attempts, which outlast this script.
node.freeze({ for: '1h', why: 'test' }).catch(() => undefined)
await mesh.advance('1s')

for (const each of mesh.nodes) {
  await each.calendars.set('office', { hours: ['mon'] })
  await each.status()
  await Array.fromAsync(each.tasks())
  await each.restoreHistory(await each.copyHistory())
  await each.searchTasks?.({ text: 'e' })
  await each.searchRuns?.({ text: '1' })
  await each.audit?.()
}
const backup = await node.openBackup?.()
for (const snapshot of backup?.snapshots ?? []) await node.readBackup(backup.id, { node: snapshot.node })

// The remaining calls are sent directly. A release rejects those that it does not know.
const ranges = Buffer.alloc((await node.status()).mesh.ranges.of / 8, 255).toString('base64')
const requests = [
  { method: 'clock' },
  { method: 'history', filter: {}, limit: 5, ranges },
  { method: 'run-counts', filter: {}, ranges },
  { method: 'past-runs', since: 0, ranges },
  { method: 'run-notes', notes: [], runs: [] },
  { method: 'setting', id: '~/calendars' },
  { method: 'outbox', id: 'strict', ids: ['strict'] },
  { method: 'audit-offer', positions: ['0'.repeat(40)] },
  { method: 'queue-load', handlers: ['quick', 'slow', 'nobody'] },
  ...[...tasks, { id: 'absent' }].flatMap(({ id }) =>
    ['task', 'runs', 'known', 'forecast'].map(method => ({ method, id, limit: 2 })),
  ),
  ...mesh.runs.flatMap(({ id, task, scheduledAt }) => [
    { method: 'noted', id: task, at: scheduledAt },
    { method: 'news', id, known: 0 },
    { method: 'attempt', id, fence: 1, actor: '0'.repeat(16), n: 0 },
  ]),
]
let round = 100
for (const link of [...links.values()])
  for (const request of requests)
    await mesh.until(
      new Promise(done => link.call(request, { answered: done, refused: done, lost: done }, round++)),
    )
await mesh.close()

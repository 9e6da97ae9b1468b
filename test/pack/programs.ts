/**
 * The sample project of pack.long.test.ts, with one program per module format. The programs are strings because the
 * types of `carillon` exist only after packing. Each program runs twice on the same data directory and prints one JSON
 * line. It never calls process.exit(), so it terminates only if close() releases all resources.
 */

/** What a program prints. */
export interface Printed {
  readonly node: string
  readonly result: number
  /** State of the task scheduled for tomorrow. It is null on the first start. */
  readonly tomorrow: string | null
  readonly preview: readonly string[]
  readonly occurrences: readonly string[]
}

/** 09:00 in Paris on weekdays, around the daylight saving transition of Sunday, 29 March 2026. */
export const OCCURRENCES = [
  '2026-03-27T08:00:00.000Z',
  '2026-03-30T07:00:00.000Z',
  '2026-03-31T07:00:00.000Z',
]
/** Matches 09:00 in Paris, in summer or winter time. */
export const PREVIEW = /T0[78]:00:00\.000Z$/

const BODY = `
  const node = await createNode({ dataDir: process.argv[2], handlers: { double } })
  const before = await node.task('tomorrow')
  const task = await node.schedule({ name: 'double', payload: 21 })
  const result = await task.result()
  if (before === null) await node.schedule({ id: 'tomorrow', name: 'double', payload: 1, after: '24h' })
  const workdays = { cron: '0 9 * * 1-5', tz: 'Europe/Paris' }
  const preview = node.preview(workdays, 3)
  await node.close()
  console.log(JSON.stringify({
    node: process.version,
    result,
    tomorrow: before?.state ?? null,
    preview: preview.map(text),
    occurrences: occurrences(workdays, { from: new Date('2026-03-26T12:00:00Z'), count: 3 }).map(text),
  }))
`

/** Program sources by file name. */
export const PROGRAMS: Readonly<Record<string, string>> = {
  'program.mjs': `
import { createNode, occurrences } from 'carillon'
const text = at => new Date(at).toISOString()
const double = async run => run.payload * 2
${BODY}`,

  'program.cjs': `
const { createNode, occurrences } = require('carillon')
const text = at => new Date(at).toISOString()
const double = async run => run.payload * 2
async function main() {${BODY}}
main()
`,

  'program.ts': `
import { createNode, occurrences, type Run } from 'carillon'
const text = (at: number): string => new Date(at).toISOString()
const double = async (run: Run<number>): Promise<number> => run.payload * 2
${BODY}`,
}

/** A sample node:test test that uses the packaged test kit. It runs with each module format. */
const TESTED = `
test('a nightly task of three nodes', async () => {
  const mesh = await createTestMesh({ nodes: 3, handlers: { double: async run => run.payload * 2 } })
  await mesh.node.schedule({ id: 'n', name: 'double', payload: 21, cron: '0 3 * * *' })
  await mesh.advance('1 week')
  assert.equal(mesh.ran('double').length, 7)
  assert.equal(mesh.runs[0].result, 42)
  const error = await mesh.node.cancel('').catch(error => error)
  assert.ok(isCarillonError(error, 'INVALID'), 'the errors are those of carillon itself')
  await mesh.close()
})
`

export const TESTS: Readonly<Record<string, string>> = {
  'kit.test.mjs': `
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isCarillonError } from 'carillon'
import { createTestMesh } from 'carillon/testing'
${TESTED}`,

  'kit.test.cjs': `
const assert = require('node:assert/strict')
const { test } = require('node:test')
const { isCarillonError } = require('carillon')
const { createTestMesh } = require('carillon/testing')
${TESTED}`,
}

/** Files that are only type-checked: CommonJS usage, and code that the types must reject. */
export const CHECKED: Readonly<Record<string, string>> = {
  'common.cts': `
import carillon = require('carillon')
export const create: typeof carillon.createNode = carillon.createNode
`,

  'testing.ts': `
import { createTestMesh, type TestMesh, type TestRun } from 'carillon/testing'
const handlers = { half: async (run: { payload: number }) => run.payload / 2 }
export async function runs(): Promise<readonly TestRun[]> {
  const mesh: TestMesh<typeof handlers> = await createTestMesh({ nodes: 3, handlers })
  const task = await mesh.node.schedule({ name: 'half', payload: 21 })
  const half: number = await mesh.until(task.result())
  // @ts-expect-error: that handler takes a number
  await mesh.node.schedule({ name: 'half', payload: String(half) })
  return mesh.ran('half')
}
`,

  'http.ts': `
import { createHttpClient, type Task } from 'carillon/http'
const handlers = { half: async (run: { payload: number }) => run.payload / 2 }
const mesh = createHttpClient<typeof handlers>({ url: ['http://a:7410', 'http://b:7410'], token: 'a-token' })
export const task: Task<number> = await mesh.schedule({ name: 'half', payload: 21 })
// @ts-expect-error: that handler takes a number
await mesh.schedule({ name: 'half', payload: 'a word' })
`,

  'outbox.ts': `
import { DatabaseSync } from 'node:sqlite'
import { createNode } from 'carillon'
import { enqueue, relayOutbox, type SqlTag } from 'carillon/outbox'
const db = new DatabaseSync(':memory:')
await relayOutbox(await createNode({ store: 'memory' }), db)
const { id }: { id: string } = await enqueue(db, { name: 'mail', payload: 1 })
const run: SqlTag = (parts, ...values) => [parts.join(id), values]
await enqueue(run, [{ name: 'mail', key: 'a' }])
// @ts-expect-error: a key, or none
await enqueue(db, { name: 'mail', id: 'a' })
`,

  'frameworks.ts': `
import carillon, { type CarillonPluginOptions } from 'carillon/fastify'
import { type Carillon, CarillonModule } from 'carillon/nest'
import { sharedNode } from 'carillon/shared'
const handlers = { half: async (run: { payload: number }) => run.payload / 2 }
await carillon({}, { handlers, dashboard: { authorize: request => request.user.role } } satisfies CarillonPluginOptions)
CarillonModule.forRootAsync({ inject: ['dir'], useFactory: (dataDir: string) => ({ dataDir, handlers }) })
const node: Carillon<typeof handlers> = await sharedNode({ store: 'memory', handlers })()
// @ts-expect-error: that handler takes a number
await node.schedule({ name: 'half', payload: 'a word' })
`,

  'guard.ts': `
import { DatabaseSync } from 'node:sqlite'
import { createNode, type Run } from 'carillon'
import { compareAndSet, fetchOnce, guardTables, latest, once, type SqlTag } from 'carillon/guard'
const db = new DatabaseSync(':memory:')
await guardTables(await createNode({ store: 'memory' }), db)
export async function pay(run: Run, sql: SqlTag): Promise<void> {
  const isNew: boolean = once(db, run)
  const isLatest: Promise<boolean> = latest(sql, run, 'price')
  // @ts-expect-error: a promise is always true
  if (once(sql, run)) await fetchOnce(run, 'http://bank')
  await run.step('charge', step => fetchOnce(step, 'http://bank', { method: 'POST', name: 'a' }).then(({ ok }) => ok))
  const cell = { read: () => ({ value: 1, version: 'a' }), write: (value: number) => value > 0 }
  await compareAndSet(run, cell, async (value = 0, isOurs) => (isOurs && isNew && (await isLatest) ? value : value + 1))
}
`,

  'refused.ts': `
import { createNode } from 'carillon'
// @ts-expect-error: a data directory is a path
await createNode({ dataDir: 5 })
const node = await createNode({ store: 'memory', handlers: { half: async (run: { payload: number }) => run.payload / 2 } })
// @ts-expect-error: that handler takes a number
await node.schedule({ name: 'half', payload: 'a word' })
`,
}

const HANDLER = `
export function answer(run) { return run.payload * 2 }
export const tasks = [{ name: 'answer', payload: 21 }]
`

/** Handlers for the command line. */
export const HANDLERS: Readonly<Record<string, string>> = {
  'handlers.mjs': HANDLER,
  'handlers.ts': HANDLER.replace('(run)', '(run: { payload: number })'),
}

export const TSCONFIG = {
  compilerOptions: {
    target: 'ES2023',
    lib: ['ES2024'],
    module: 'NodeNext',
    types: ['node'],
    strict: true,
    // Check library types too. Our declarations must be valid without our own compiler settings.
    skipLibCheck: false,
    exactOptionalPropertyTypes: true,
    noUncheckedIndexedAccess: true,
    noEmit: true,
  },
  include: ['*.ts', '*.cts'],
}

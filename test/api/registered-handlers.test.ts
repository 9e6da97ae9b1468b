/**
 * Tests type inference between registered handlers. The program is compiled separately, because its type declarations
 * would affect all tests.
 */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { ROOT } from '../architecture/source.ts'

const PROGRAM = `
import { createClient, createNode, defineHandler, type Handler, type Run, type StepView, type TaskOptions } from 'carillon'
import type { MessageFor } from 'handler-types'

interface Order { readonly items: string[] }

const order = async (run: Run<Order, { approved: { by: string } }>) => {
  const parcels = await run.all(run.payload.items.map(item => ({ name: 'ship', payload: item })))
  const [first, count, , other] = await run.all([
    { name: 'ship', payload: 'tea' },
    { name: 'count', payload: 5, after: '1h' },
    { name: 'resize', payload: { width: 80 } },
    { name: run.payload.items.join(), payload: { what: 'ever' } },
  ])
  const [settled] = await run.all([{ name: 'count', payload: 1 }], { until: 'settled' })
  const texts = await run.all<string>([{ name: 'elsewhere' }])
  const { by } = await run.waitFor('approved', { timeout: '7 days' })
  run.schedule({ name: 'count', payload: 1 })
  return { parcels, first, count, other, settled, texts, by }
}
const ship = (run: Run<string>) => ({ parcel: run.payload })
const count = async (run: Run<number>) => run.payload + 1
const old = (run: { payload: string }) => run.payload
const review = defineHandler({ retry: 3 }, async (run: Run<string, { verdict: boolean; nudge: undefined }>) => {
  await log(run)
  // @ts-expect-error the message is not declared
  await run.waitFor('verdcit')
  await run.waitFor<unknown>('nudge')
  run.schedule({ name: 'review', payload: run.payload, key: run.payload, debounce: '1m' })
  return run.waitFor('verdict')
})
const log = (run: Run) => run.waitFor<string>('any name')
const handlers = { order, ship, count, old, review, ping() {} }

declare module 'carillon' {
  interface Register { handlers: typeof handlers & { resize: Handler<{ width: number }> } }
}

type Same<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false
type Parcel = { parcel: string }
const isKnown: Same<
  Awaited<ReturnType<typeof order>>,
  {
    parcels: Parcel[]
    first: Parcel
    count: number
    other: unknown
    settled: PromiseSettledResult<number>
    texts: string[]
    by: string
  }
> = true

export const wrong = async (run: Run) => {
  // @ts-expect-error the payload must be a string
  await run.all([{ name: 'ship', payload: 5 }])
  // @ts-expect-error payloads in a mapped array are checked
  await run.all([1, 2].map(item => ({ name: 'ship', payload: item })))
  // @ts-expect-error the second payload has the wrong type
  await run.all([{ name: 'ship', payload: 'tea' }, { name: 'count', payload: 'tea' }])
  // @ts-expect-error follow-up payloads are checked
  run.schedule({ name: 'ship', payload: 5 })
  // @ts-expect-error unknown handler
  run.schedule({ name: 'shpi', payload: 'tea' })
  // @ts-expect-error missing payload
  run.schedule({ name: 'ship' })
  // @ts-expect-error missing payload
  await run.all([{ name: 'ping' }, { name: 'ship' }])
  // @ts-expect-error unknown handler
  await run.all([{ name: 'ping' }, { name: 'shpi', payload: 'tea' }])
  // @ts-expect-error unknown handler
  await run.all(['tea'].map(item => ({ name: 'shpi', payload: item })), { until: 'settled' })
  // @ts-expect-error unknown handler, although the variable has a type
  const parcels: Parcel[] = await run.all([{ name: 'shpi', payload: 'tea' }])
  // @ts-expect-error id with key
  run.schedule({ name: 'ping', id: 'a', key: 'b' })
  run.schedule({ name: 'ping' })
  return parcels
}

export const calls = async (name: string, task: TaskOptions, id: string | undefined) => {
  const node = await createNode({ handlers: { ...handlers, local() {} } })
  const client = await createClient({ join: [] })
  // @ts-expect-error unknown handler
  await node.schedule({ name: 'shpi' })
  // @ts-expect-error unknown handler
  await client.schedule({ name: 'shpi' })
  // @ts-expect-error unknown handler
  await node.schedule([{ name: 'ping' }, { name: 'shpi' }])
  // @ts-expect-error id with key
  await node.schedule({ name: 'ping', id: 'a', key: 'b' })
  // @ts-expect-error every with cron
  await node.schedule([{ name: 'ping', every: '1h', cron: '@daily' }])
  // @ts-expect-error every with cron
  await node.schedule({ command: 'true', every: '1h', cron: '@daily' })
  // @ts-expect-error unknown option
  await node.schedule({ name: 'ping', evry: '1h' })
  // @ts-expect-error unknown message
  await client.send('a', 'aproved', { by: 'ann' })
  // @ts-expect-error missing value
  await node.send('a', 'approved')
  // @ts-expect-error wrong value
  await client.send('a', 'verdict', 'yes')

  await node.schedule([{ name }, task, { name: 'local' }, { command: 'true' }, { name: 'ping', id, key: 'b' }])
  await client.schedule(task)
  await client.schedule({ name: 'resize', payload: { width: 80 } })
  await client.send('a', 'verdict', false, { requestId: 'r' })
  await node.send('a', 'approved', { by: 'ann' })
  await node.send('a', 'nudge')
  await node.send('a', name, 1)
  const verdict: boolean = await (await node.schedule({ name: 'review', payload: 'a' })).result()
  const steps: readonly StepView[] | undefined = (await node.result('a')).steps
  const deferring = await createClient<typeof handlers>({ store: 'postgres://', defer: true })
  const mayDefer: Same<Awaited<ReturnType<typeof deferring.cancel>>, boolean | 'deferred'> = true
  const neverDefers: Same<Awaited<ReturnType<typeof client.cancel>>, boolean> = true
  return { verdict, steps, mayDefer, neverDefers }
}

const messages: [
  Same<MessageFor<typeof handlers, 'approved'>, { by: string }>,
  Same<MessageFor<typeof handlers, 'anything'>, unknown>,
] = [true, true]
export { isKnown, messages }
`

test('Register infers result types, and makes mistakes in tasks and messages fail to compile', () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-types-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  writeFileSync(join(folder, 'program.mts'), PROGRAM)
  const compilerOptions = {
    paths: {
      carillon: [join(ROOT, 'src/index.ts')],
      'handler-types': [join(ROOT, 'src/api/handlers/handler-types.ts')],
    },
    typeRoots: [join(ROOT, 'node_modules/@types')],
  }
  const include = ['*.mts', join(ROOT, 'src/**/*.d.ts')]
  const config = { extends: join(ROOT, 'tsconfig.json'), compilerOptions, include, exclude: [] }
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config))
  const tsc = join(ROOT, 'node_modules', 'typescript', 'bin', 'tsc')
  const { stdout, status } = spawnSync(process.execPath, [tsc, '-p', folder], { encoding: 'utf8' })
  expect(status, stdout).toBe(0)
})

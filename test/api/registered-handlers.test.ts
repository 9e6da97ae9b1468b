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
import type { MessageFor, Run } from 'carillon'

interface Order { readonly items: string[] }

const order = async (run: Run<Order, { approved: { by: string } }>) => {
  const parcels = await run.all(run.payload.items.map(item => ({ name: 'ship', payload: item })))
  const [first, count, other] = await run.all([
    { name: 'ship', payload: 'tea' },
    { name: 'count', payload: 5, after: '1h' },
    { name: 'elsewhere', payload: { what: 'ever' } },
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
const handlers = { order, ship, count, old }

declare module 'carillon' {
  interface Register { handlers: typeof handlers }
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
}

const messages: [
  Same<MessageFor<typeof handlers, 'approved'>, { by: string }>,
  Same<MessageFor<typeof handlers, 'anything'>, unknown>,
] = [true, true]
export { isKnown, messages }
`

test('run.all() checks payload types and infers result types without annotations', () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-types-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  writeFileSync(join(folder, 'program.mts'), PROGRAM)
  const compilerOptions = {
    paths: { carillon: [join(ROOT, 'src/api/handlers/handler-types.ts')] },
    typeRoots: [join(ROOT, 'node_modules/@types')],
  }
  const include = ['*.mts', join(ROOT, 'src/**/*.d.ts')]
  const config = { extends: join(ROOT, 'tsconfig.json'), compilerOptions, include, exclude: [] }
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config))
  const tsc = join(ROOT, 'node_modules', 'typescript', 'bin', 'tsc')
  const { stdout, status } = spawnSync(process.execPath, [tsc, '-p', folder], { encoding: 'utf8' })
  expect(status, stdout).toBe(0)
})

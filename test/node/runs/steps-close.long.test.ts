/** A handler in a thread or process stops between two steps when its node closes. */

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, onTestFinished, test, vi } from 'vitest'
import { createNode, handlerAt, type Run } from '../../../src/index.ts'

test.each(['thread', 'process'] as const)(
  'an exactly-once run in a %s continues after the next start',
  async place => {
    const folder = mkdtempSync(join(tmpdir(), 'carillon-steps-close-'))
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
    const [file, pages] = [join(folder, 'walk.mjs'), join(folder, 'pages')]
    writeFileSync(pages, '')
    writeFileSync(
      file,
      `import { appendFileSync } from 'node:fs'
    import { setTimeout } from 'node:timers/promises'
    export default async run => {
      for (;;) await run.step('page', () => (appendFileSync(${JSON.stringify(pages)}, '.'), setTimeout(50, true)))
    }`,
    )
    const options = { dataDir: join(folder, 'data'), log: false } as const
    const first = await createNode({
      ...options,
      handlers: { walk: handlerAt(pathToFileURL(file), { run: place, concurrency: 1 }) },
    })
    await first.schedule({ id: 'a', name: 'walk', guarantee: 'exactly-once' })
    await vi.waitUntil(() => readFileSync(pages).length >= 2, 60_000)
    await first.close({ graceMs: 30_000 })

    const countStored = async (run: Run) => {
      let count = 0
      while (await run.step('page', () => false)) count++
      return count
    }
    const next = await createNode({ ...options, handlers: { walk: countStored } })
    onTestFinished(() => next.close())
    expect(await next.result('a')).toMatchObject({
      state: 'completed',
      attempt: 1,
      result: readFileSync(pages).length,
    })
  },
)

test.each(['thread', 'process'] as const)('a loop in a %s resumes at its next item', async place => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-steps-close-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  const [file, rows] = [join(folder, 'walk.mjs'), join(folder, 'rows')]
  writeFileSync(rows, '')
  writeFileSync(
    file,
    `import { appendFileSync } from 'node:fs'
    import { setTimeout } from 'node:timers/promises'
    export default async run => {
      for await (const _ of run.each('rows', () => ({ items: [...Array(10_000).keys()] })))
        await setTimeout(50, appendFileSync(${JSON.stringify(rows)}, '.'))
    }`,
  )
  const options = { dataDir: join(folder, 'data'), log: false } as const
  const walk = handlerAt(pathToFileURL(file), { run: place, concurrency: 1 })
  const first = await createNode({ ...options, handlers: { walk } })
  await first.schedule({ id: 'a', name: 'walk' })
  await vi.waitUntil(() => readFileSync(rows).length >= 2, 60_000)
  await first.close({ graceMs: 30_000 })

  const nextRow = async (run: Run) => {
    for await (const row of run.each('rows', () => ({ items: [...Array(10_000).keys()] }))) return row
    return undefined
  }
  const next = await createNode({ ...options, handlers: { walk: nextRow } })
  onTestFinished(() => next.close())
  expect(await next.result('a')).toMatchObject({ attempt: 1, result: readFileSync(rows).length })
})

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { ROOT } from '../architecture/source.ts'
import { isPosix } from '../support/platform.ts'
import { BASELINE_PAGES, CURRENT_PAGES, changedPages, TESTED_PAGES, UPGRADE_STEPS } from './baseline.ts'
import { allBlocksOf, type Block, blocksOf, runBlock } from './blocks.ts'
import { ENTRIES, EXCERPT, isGuide, NEEDS_PROCESS, namedProgramsOf, programsOf } from './guide-programs.ts'
import { textOf } from './pages.ts'

/**
 * Matches examples that need features that this file lacks: a shell, a database, a real network or further files. Other
 * tests cover them.
 */
const ELSEWHERE = /commands:|createClient|handlerAt|listen:|relayOutbox|^\/\/ shop\.js/
const blocks = TESTED_PAGES.filter(({ path }) => !isGuide(path)).flatMap(({ page, text }) =>
  blocksOf(text).map(block => ({ page, block })),
)
const here = blocks.filter(({ block }) => !ELSEWHERE.test(block.code))
const guidePages = TESTED_PAGES.filter(({ path }) => isGuide(path))
const guides = guidePages.flatMap(({ page, text }) => programsOf(text).map(block => ({ page, block })))
/** guides.long.test.ts runs the remaining examples of the guides. */
const virtual = [...here, ...guides.filter(({ block }) => !NEEDS_PROCESS.test(block.code))]

test('most programs in the docs are executed by this file', () => {
  const others = CURRENT_PAGES.filter(({ path }) => !isGuide(path)).flatMap(({ text }) => blocksOf(text))
  expect(others.filter(({ code }) => ELSEWHERE.test(code))).toHaveLength(3)
  expect(virtual.length).toBeGreaterThanOrEqual(50)
  expect(here.map(({ page }) => page)).toContain('README.md')
})

test('only the known excerpts of the guides are not executed', () => {
  const excerpts = CURRENT_PAGES.filter(({ path }) => isGuide(path))
    .flatMap(({ text }) => allBlocksOf(text))
    .filter(({ code }) => EXCERPT.test(code))
  expect(excerpts).toHaveLength(8)
})

test.runIf(isPosix)('a program of version 0.6.1 is tested even if the current manual has changed it', () => {
  expect(BASELINE_PAGES.flatMap(({ text }) => blocksOf(text)).length).toBeGreaterThanOrEqual(50)
  const edited = BASELINE_PAGES.map(each =>
    each.path === 'README.md' ? { ...each, text: each.text.replaceAll('createNode', 'openNode') } : each,
  )
  expect(changedPages(BASELINE_PAGES, edited).map(({ page }) => page)).toEqual(['0.6.1/README.md'])
})

test.each(UPGRADE_STEPS)('the changelog says to replace %s with %s', (before, after) => {
  const lines = textOf('CHANGELOG.md').split('\n## 0.6.1')[0]?.split('\n')
  expect(lines?.some(line => line.includes(before) && line.includes(after))).toBe(true)
})

test.each(virtual)('the program at $page:$block.line behaves as documented', async ({ block }) => {
  const { compared, tests } = await runBlock(block)
  expect(compared + tests + (block.code.match(/\.log\(/g)?.length ?? 0)).toBeGreaterThan(0)
})

test('the TypeScript programs pass strict type checking', () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-blocks-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  const named = guidePages.flatMap(({ page, text }) => namedProgramsOf(text).map(block => ({ page, block })))
  for (const { page, block } of [...blocks, ...guides, ...named]) {
    const name = `${page.replace(/\W/g, '-')}-${block.line}.mts`
    if (block.language === 'ts') writeFileSync(join(folder, name), `${block.code}\nexport {}\n`)
  }
  const paths = Object.fromEntries(Object.entries(ENTRIES).map(([entry, path]) => [entry, [path]]))
  const compilerOptions = { paths, typeRoots: [join(ROOT, 'node_modules/@types')] }
  const config = {
    extends: join(ROOT, 'tsconfig.json'),
    compilerOptions,
    include: ['*.mts', join(ROOT, 'src/**/*.d.ts')],
    exclude: [],
  }
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config))
  const tsc = join(ROOT, 'node_modules', 'typescript', 'bin', 'tsc')
  const { stdout, status } = spawnSync(process.execPath, [tsc, '-p', folder], { encoding: 'utf8' })
  expect(status, stdout).toBe(0)
})

test('runBlock detects a wrong documented value', async () => {
  const block = (code: string): Block => ({ line: 1, language: 'ts', code })
  const program = (comment: number): string => `import { createNode } from 'carillon'
const node = await createNode({ handlers: { two: (run: { attempt: number }) => run.attempt + 1 } })
const task = await node.schedule({ name: 'two', after: '3h' })
console.log(await task.result()) // ${comment}
await node.close()
`
  expect(await runBlock(block(program(2)))).toEqual({ compared: 1, tests: 0 })
  await expect(runBlock(block(program(3)))).rejects.toThrow('nothing printed is 3')
})

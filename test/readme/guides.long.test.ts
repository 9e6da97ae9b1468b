import { expect, test } from 'vitest'
import { isGuide, NEEDS_PROCESS, programsOf, runInProcess } from './guide-programs.ts'
import { PAGES, textOf } from './pages.ts'

const programs = PAGES.filter(isGuide)
  .flatMap(page => programsOf(textOf(page)).map(block => ({ page, block })))
  .filter(({ block }) => NEEDS_PROCESS.test(block.code))

test.each(programs)(
  'the example at $page:$block.line prints the documented values',
  async ({ page, block }) => {
    expect(await runInProcess(block, textOf(page))).toBeGreaterThan(0)
  },
)

test('a process that prints a different value fails', async () => {
  const block = { line: 1, language: 'ts', code: "console.log('sent') // 'lost'\n" }
  await expect(runInProcess(block, '')).rejects.toThrow("nothing printed is 'lost'")
})

import { expect, test } from 'vitest'
import { TESTED_PAGES } from './baseline.ts'
import { isGuide, NEEDS_PROCESS, programsOf, runInProcess } from './guide-programs.ts'

const programs = TESTED_PAGES.filter(({ path }) => isGuide(path))
  .flatMap(({ page, text }) => programsOf(text).map(block => ({ page, text, block })))
  .filter(({ block }) => NEEDS_PROCESS.test(block.code))

test.each(programs)(
  'the example at $page:$block.line prints the documented values',
  async ({ text, block }) => {
    expect(await runInProcess(block, text)).toBeGreaterThan(0)
  },
)

test('a process that prints a different value fails', async () => {
  const block = { line: 1, language: 'ts', code: "console.log('sent') // 'lost'\n" }
  await expect(runInProcess(block, '')).rejects.toThrow("nothing printed is 'lost'")
})

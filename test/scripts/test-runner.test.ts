import { existsSync, globSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, sep } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { SLOWEST_FILES } from '../../scripts/test-runner/sequencer.ts'
import { ROOT, type Step } from '../../scripts/test-runner/step.ts'
import { type SuiteOptions, SuiteRun } from '../../scripts/test-runner/suite-run.ts'
import { LONG_SUITE } from '../../scripts/test-runner/suites.ts'

const HANG = 'setInterval(() => {}, 1000)'
const FAIL = 'process.exit(3)'
const PASS = 'process.exit(0)'

const step = (code: string, more: Partial<Step> = {}): Step => ({
  name: 'a',
  args: ['-e', code, '--'],
  ...more,
})

async function execute(steps: Step[], options: Partial<SuiteOptions> = {}, signal?: NodeJS.Signals) {
  const lines: string[] = []
  const run = new SuiteRun({
    keepGoing: false,
    requireTools: false,
    print: text => lines.push(text),
    ...options,
  })
  const finished = run.execute(steps)
  if (signal !== undefined) run.interrupt(signal)
  return { ok: await finished, lastLine: lines.at(-1), output: lines.join('\n') }
}

test.each([false, true])('a failure stops both queues (in the background: %s)', async isBackground => {
  const steps = [step(FAIL, { isBackground }), step(HANG, { isBackground: !isBackground }), step(PASS)]
  expect(await execute(steps)).toMatchObject({ ok: false, lastLine: '0 passed, 1 failed' })
})

test('with keepGoing, later steps run and the suite still fails', async () => {
  expect(await execute([step(FAIL), step(PASS)], { keepGoing: true })).toEqual({
    ok: false,
    lastLine: '1 passed, 1 failed',
    output: expect.stringContaining("The step 'a' failed: exit code 3"),
  })
})

test('a background step runs beside the foreground, and its output is printed', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-runner-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const file = JSON.stringify(join(folder, 'ready'))
  const waiting = step(`setInterval(() => fs.existsSync(${file}) && process.exit(), 10)`)
  const writing = step(`fs.writeFileSync(${file}, ''); console.log('written')`, { isBackground: true })
  expect(await execute([waiting, writing])).toEqual({
    ok: true,
    lastLine: '2 passed, 0 failed',
    output: expect.stringContaining('written'),
  })
})

test('a hanging background step times out after the foreground has finished', async () => {
  expect(await execute([step(PASS), step(HANG, { isBackground: true, timeoutMinutes: 0 })])).toEqual({
    ok: false,
    lastLine: '1 passed, 1 failed',
    output: expect.stringContaining('timed out'),
  })
})

test('an interrupted suite fails', async () => {
  expect(await execute([step(HANG)], {}, 'SIGINT')).toMatchObject({
    ok: false,
    lastLine: '0 passed, 1 failed',
  })
})

test('a step with a missing tool is skipped, unless tools are required', async () => {
  const steps = [step(PASS, { needs: ['no-such-tool'] })]
  expect(await execute(steps)).toMatchObject({ ok: true, lastLine: '0 passed, 0 failed, 1 skipped' })
  expect(await execute(steps, { requireTools: true })).toMatchObject({ ok: false })
})

test.each([
  ['skipped tests', [2, 0, 3], 0, '2 passed, 0 failed, 1 skipped'],
  ['failed tests', [1, 2, 3], 1, '1 passed, 2 failed'],
  ['an error outside any test', [3, 0, 3], 1, '3 passed, 1 failed'],
  ['no tests', [0, 0, 0], 0, '0 passed, 1 failed'],
  ['no counts', [], 0, '0 passed, 1 failed'],
])(
  'counts a Vitest run with %s',
  async (_, [numPassedTests, numFailedTests, numTotalTests], code, lastLine) => {
    const report = JSON.stringify({ numPassedTests, numFailedTests, numTotalTests, testResults: [] })
    const program = `fs.writeFileSync(process.argv.at(-1).split('=')[1], '${report}'); process.exit(${code})`
    expect(await execute([step(program, { isVitest: true })])).toMatchObject({ lastLine })
  },
)

test('each long test file belongs to exactly one step', () => {
  const files = globSync('test/**/*.long.test.ts', { cwd: ROOT }).map(file => file.replaceAll(sep, '/'))
  const listed = LONG_SUITE.flatMap(({ args }) => args).filter(arg => files.includes(arg))
  expect(listed.sort()).toEqual(files.sort())
})

test('the files that start first exist', () => {
  expect(SLOWEST_FILES.filter(file => !existsSync(join(ROOT, file)))).toEqual([])
})

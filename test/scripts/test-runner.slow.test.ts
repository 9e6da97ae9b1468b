import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { ROOT, type Step } from '../../scripts/test-runner/step.ts'
import { type SuiteOptions, SuiteRun } from '../../scripts/test-runner/suite-run.ts'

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
    slowestCount: 10,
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
    const report = JSON.stringify({ numPassedTests, numFailedTests, numTotalTests })
    const program = `fs.writeFileSync(process.argv.at(-1).split('=')[1], '${report}'); process.exit(${code})`
    expect(await execute([step(program, { isVitest: true })])).toMatchObject({ lastLine })
  },
)

test('a failing script ends the run with its first error and its last lines', async () => {
  const noise = 'for (let i = 0; i < 100; i++) console.log("passed", i);'
  const script = `${noise} console.log('seed 7 FAILED'); ${noise} process.stdout.write('the end'); ${FAIL}`
  const { output } = await execute([step(script)])
  expect(output.split('FAILED after')[1]).toMatch(
    /exit code 3\nseed 7 FAILED\n.*\nthe end\n0 passed, 1 failed$/s,
  )
})

test('a failed test in the background is printed while its step still runs', async () => {
  const failing = `fs.appendFileSync(process.env.TEST_EVENT_FILE, '{"failure":"FAILED: early"}\\n'); ${HANG}`
  const lines: string[] = []
  const run = new SuiteRun({
    keepGoing: true,
    requireTools: false,
    slowestCount: 0,
    print: text => lines.push(text),
  })
  const finished = run.execute([step(HANG), step(failing, { isBackground: true })])
  onTestFinished(async () => {
    run.interrupt('SIGTERM')
    await finished
  })
  await expect.poll(() => lines).toContain('FAILED: early')
})

test('a Vitest run ends with the message of each failed test, hook, import and unhandled error', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-runner-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const setupFiles = [join(ROOT, 'scripts/test-runner/measure-file.ts')]
  writeFileSync(
    join(folder, 'vitest.config.mjs'),
    `export default ${JSON.stringify({ test: { globals: true, setupFiles } })}`,
  )
  writeFileSync(join(folder, 'import.test.js'), "throw new Error('bad import')")
  writeFileSync(
    join(folder, 'sum.test.js'),
    `test('adds', () => expect(1 + 1).toBe(3))
    test('rejects', () => new Promise(resolve => { Promise.reject(new Error('stray')); setTimeout(resolve) }))
    describe('server', () => { beforeAll(() => { throw new Error('bad hook') }); test('starts', () => {}) })`,
  )
  const args = ['node_modules/vitest/vitest.mjs', 'run', '--root', folder]
  const [log, summary] = (await execute([{ name: 'a', args, isVitest: true }])).output.split('FAILED after')
  expect(log).toMatch(/by CPU time\n +[\d.]+ +[\d.]+ .*sum.test.js \(a\)/)
  expect(summary).toMatch(/sum.test.js: adds\nAssertionError: expected 2 to be 3.*\n +at .*sum.test.js:1:/)
  expect(summary).toContain('sum.test.js: server\nError: bad hook')
  expect(summary).toContain('import.test.js\nError: bad import')
  expect(summary).toContain('sum.test.js\nError: stray')
})

test.runIf(process.platform === 'linux')('the summary gives each step its own CPU time', async () => {
  const busy = step('while (process.cpuUsage().user < 400_000) new Array(1e5).fill(0)', { name: 'busy' })
  const { output } = await execute([busy, step(PASS, { name: 'idle' })])
  const cpuSeconds = (name: string) => Number(output.match(new RegExp(`([\\d.]+)  ${name}`))?.[1])
  expect(cpuSeconds('busy')).toBeGreaterThanOrEqual(0.4)
  expect(cpuSeconds('idle')).toBeLessThan(cpuSeconds('busy'))
})

/** Follows the tutorial "Find a bug with the simulator" with the packed package, in each test framework. */

import { symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { textOf } from '../readme/pages.ts'
import { filesOf } from '../terminal/transcript.ts'
import { installProject, outputOf, ROOT, run } from './project.ts'

const TUTORIAL = textOf('docs/tutorials/simulator.md')
const [, BUG = '', FIX = ''] = /^```diff\n-(.*)\n\+(.*)\n```$/m.exec(TUTORIAL) ?? []
const REPORT =
  /Order \d+ was charged \d times\s+Replay with CARILLON_TEST_SEED=(\d+)\. The faults were:(?:\s+2026-.*)+/
const NODES = 'nodes: 3'
const IMPORT = "import { test } from 'node:test'"

const FRAMEWORKS = [
  { name: 'node:test', projects: [], header: IMPORT, args: ['--test', '--test-reporter=spec'] },
  {
    name: 'Vitest',
    projects: [],
    header: "import { test } from 'vitest'",
    args: ['node_modules/vitest/vitest.mjs', 'run', '--testTimeout=200000'],
  },
  {
    name: 'Jest',
    projects: ['jest-30', 'jest'],
    header: '',
    args: ['node_modules/jest/bin/jest.js', '--testTimeout=200000', '--runInBand'],
  },
]

describe.each(FRAMEWORKS)('$name', ({ name, projects, header, args }) => {
  test("the tutorial's test fails, replays and then passes", async () => {
    const cwd = await installProject('app', ...projects)
    if (name === 'Vitest')
      await symlink(join(ROOT, 'node_modules/vitest'), join(cwd, 'node_modules/vitest'), 'junction')
    if (name !== 'Jest') await outputOf(cwd, ['npm', 'pkg', 'set', 'type=module'])
    const write = async (line: string, nodes = NODES): Promise<void> => {
      for (const file of filesOf(TUTORIAL))
        await writeFile(
          join(cwd, file.name),
          file.text.replace(IMPORT, header).replace(BUG, line).replace(NODES, nodes),
        )
    }
    const runTest = async (file: string, env: NodeJS.ProcessEnv = {}) => {
      const { code, stdout, stderr } = await run(process.execPath, [...args, file], {
        cwd,
        env: { NO_COLOR: '1', ...env },
      })
      return { code, output: stdout + stderr }
    }

    await write(BUG)
    expect(await runTest('payments.test.js')).toMatchObject({ code: 0 })
    const failed = await runTest('chaos.test.js')
    expect(failed).toMatchObject({ code: 1, output: expect.stringMatching(REPORT) })
    const [report = '', CARILLON_TEST_SEED] = REPORT.exec(failed.output) ?? []
    expect(await runTest('chaos.test.js', { CARILLON_TEST_SEED })).toMatchObject({
      code: 1,
      output: expect.stringContaining(report),
    })
    await write(FIX)
    expect(await runTest('chaos.test.js')).toMatchObject({ code: 0 })
    await write(FIX, `${NODES}, store: 'database'`)
    expect(await runTest('payments.test.js')).toMatchObject({ code: 0 })
  })
})

/**
 * Packs the package, installs it into an empty project and type-checks it there. Then runs it with each module format
 * on the oldest supported and the current Node.js version. The Node.js binaries are npm packages, so npm caches them.
 */

import { mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { installNodes, nodeIn, OLDEST } from './node-versions.ts'
import {
  CHECKED,
  HANDLERS,
  OCCURRENCES,
  PREVIEW,
  PROGRAMS,
  type Printed,
  TESTS,
  TSCONFIG,
} from './programs.ts'
import { npm, ROOT, run, tarball } from './project.ts'

const TOO_OLD = '20.18.0'

let scratch: string
let user: string
let nodes: string

beforeAll(async () => {
  scratch = await mkdtemp(join(tmpdir(), 'carillon-pack-'))
  user = join(scratch, 'user')
  nodes = join(scratch, 'nodes')
  // Wait for both even if one fails, because the directory is removed afterwards.
  const made = await Promise.allSettled([makeUser(), installNodes(nodes, [OLDEST, TOO_OLD])])
  for (const each of made) if (each.status === 'rejected') throw each.reason
})

afterAll(async () => {
  await rm(scratch, { recursive: true, force: true })
})

describe('the packed package', () => {
  test('contains the build and licence, but no sources or tests', async () => {
    const installed = join(user, 'node_modules', 'carillon')
    const files = await readdir(installed, { recursive: true })
    expect(files).toEqual(expect.arrayContaining(['package.json', 'LICENSE', join('dist', 'index.js')]))
    expect(files.filter(file => /(?:^|[\\/])(?:src|test|scripts)(?:[\\/]|$)/.test(file))).toEqual([])
    // Only the simulator files that the test kit needs are shipped, without worlds, workloads or checkers.
    expect(files).toContain(join('dist', 'testing', 'index.js'))
    expect(files).not.toContain(join('dist', 'sim', 'world.js'))
    expect(files.filter(file => /(?<!\.d)\.ts$/.test(file)).sort()).toEqual(
      ['handlers.test.ts', 'handlers.ts'].map(name => join('templates', 'project', name)),
    )
  })

  test('loads fewer than 25 files on import', async () => {
    const read = new Set([join(user, 'node_modules', 'carillon', 'dist', 'index.js')])
    for (const file of read)
      for (const [, from = ''] of (await readFile(file, 'utf8')).matchAll(/^import .*"(\.[^"]+)";$/gm))
        read.add(join(dirname(file), from))
    expect(read.size).toBeGreaterThan(5)
    expect(read.size).toBeLessThan(25)
  })

  test('type-checks in a strict project without skipLibCheck', async () => {
    const tsc = join(ROOT, 'node_modules', 'typescript', 'bin', 'tsc')
    const { code, stdout } = await run(process.execPath, [tsc, '-p', '.'], { cwd: user })
    expect(stdout).toBe('')
    expect(code).toBe(0)
  })

  // Node runs TypeScript itself only from 22.18 and 23.6 on.
  test.each([
    [OLDEST, 'program.mjs'],
    [OLDEST, 'program.cjs'],
    ['this', 'program.mjs'],
    ['this', 'program.cjs'],
    ['this', 'program.ts'],
  ])('runs and restarts on its data: Node %s, %s', async (version, program) => {
    const node = version === 'this' ? process.execPath : nodeIn(nodes, version)
    const dataDir = join(scratch, `data-${version}-${program}`)
    const expected = { node: version === 'this' ? process.version : `v${version}`, result: 42 }

    const first = await runProgram(node, program, dataDir)
    expect(first).toMatchObject({ ...expected, tomorrow: null, occurrences: OCCURRENCES })
    expect(first.preview).toHaveLength(3)
    for (const at of first.preview) expect(at).toMatch(PREVIEW)

    const second = await runProgram(node, program, dataDir)
    expect(second).toMatchObject({ ...expected, tomorrow: 'scheduled' })
  })

  test.each([
    [OLDEST, 'kit.test.mjs'],
    [OLDEST, 'kit.test.cjs'],
    ['this', 'kit.test.mjs'],
    ['this', 'kit.test.cjs'],
  ])(
    'provides a test kit that works with node:test: Node %s, %s',
    { timeout: 60_000 },
    async (version, file) => {
      const node = version === 'this' ? process.execPath : nodeIn(nodes, version)
      const { code, stdout, stderr } = await run(node, ['--test', '--test-reporter=tap', file], { cwd: user })
      expect(code, `${stdout}\n${stderr}`).toBe(0)
      expect(stdout).toMatch(/^# pass 1$/m)
    },
  )

  test('names the required version on an unsupported Node.js', async () => {
    const { code, stderr } = await run(nodeIn(nodes, TOO_OLD), ['program.mjs', join(scratch, 'none')], {
      cwd: user,
    })
    expect(code).toBe(1)
    expect(stderr).toContain('22.12')
    expect(stderr).toContain(TOO_OLD)
    expect(stderr).not.toMatch(/SyntaxError|ERR_MODULE|is not a function/)
  })
})

describe('the packed command line', () => {
  const bin = (): string => join(user, 'node_modules', '.bin', 'carillon')

  test('runs as an executable', async () => {
    const { code, stdout, stderr } = await run(bin(), ['--version'], { cwd: user })
    expect(stderr).toBe('')
    expect(stdout).toMatch(/^\d+\.\d+\.\d+\n$/)
    expect(code).toBe(0)
  })

  test('runs JavaScript handlers on the oldest Node.js and explains why TypeScript fails there', async () => {
    const node = nodeIn(nodes, OLDEST)
    const main = join(user, 'node_modules', 'carillon', 'dist', 'cli', 'main.js')
    const up = (file: string) =>
      run(node, [main, 'up', '--memory', '--http', 'off', '--handlers', file, '--json', '--for', '6s'], {
        cwd: user,
      })
    const well = await up('handlers.mjs')
    expect(well.stderr).toBe('')
    expect(well.stdout).toMatch(/"type":"run".*"result":42/)
    expect(well.code).toBe(0)
    const typed = await up('handlers.ts')
    expect(JSON.parse(typed.stderr)).toMatchObject({
      error: {
        message: expect.stringContaining(
          `handlers.ts is TypeScript, and this Node.js version (v${OLDEST}) cannot strip types`,
        ),
      },
    })
    expect(typed.code).toBe(2)
  })

  test('names the required version in one line on an unsupported Node.js', async () => {
    const main = join(user, 'node_modules', 'carillon', 'dist', 'cli', 'main.js')
    const { code, stderr } = await run(nodeIn(nodes, TOO_OLD), [main, 'ls'], { cwd: user })
    expect(code).toBe(1)
    expect(stderr).toBe(`carillon needs Node >= 22.12, and this is Node ${TOO_OLD}. Upgrade Node.js.\n`)
  })
})

async function runProgram(node: string, program: string, dataDir: string): Promise<Printed> {
  const { code, stdout, stderr } = await run(node, [program, dataDir], { cwd: user })
  expect(code, `${stdout}\n${stderr}`).toBe(0)
  return JSON.parse(stdout) as Printed
}

async function makeUser(): Promise<void> {
  await mkdir(user)
  await writeJson(join(user, 'package.json'), { name: 'user', private: true, type: 'module' })
  await npm(['install', '--prefer-offline', '--ignore-scripts=false', await tarball()], user)
  await writeJson(join(user, 'tsconfig.json'), TSCONFIG)
  for (const [name, text] of Object.entries({ ...PROGRAMS, ...CHECKED, ...HANDLERS, ...TESTS }))
    await writeFile(join(user, name), text)
  // Users supply their own @types/node. Add ours last, because npm install would remove it.
  await mkdir(join(user, 'node_modules', '@types'), { recursive: true })
  const types = join('node_modules', '@types', 'node')
  await symlink(join(ROOT, types), join(user, types), 'junction')
}

async function writeJson(path: string, value: unknown): Promise<void> {
  await writeFile(path, JSON.stringify(value, undefined, 2))
}

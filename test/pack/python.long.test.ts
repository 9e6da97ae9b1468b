/** Installs the Python client from the packed package, and runs the examples of its guide. */

import { spawn } from 'node:child_process'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../src/index.ts'
import { VERSION } from '../../src/package-version.ts'
import { hasPython } from '../support/python.ts'
import { copyProject, npm, outputOf, ROOT, tarball } from './project.ts'

const SOURCE = 'node_modules/carillon/python'

describe.runIf(hasPython('ensurepip'))('the Python client in the packed package', () => {
  let project: string
  let python: string

  beforeAll(async () => {
    project = await copyProject()
    python = join(project, 'venv', 'bin', 'python')
    await writeFile(join(project, 'package.json'), '{}')
    await npm(['install', '--prefer-offline', '--ignore-scripts', '--no-audit', await tarball()], project)
    await outputOf(project, ['python3', '-m', 'venv', 'venv'])
    await outputOf(project, [python, '-m', 'pip', 'install', '--no-compile', SOURCE, 'mypy==2.5.0'])
    const guide = await readFile(join(ROOT, 'docs/guides/python.md'), 'utf8')
    for (const [, name = '', code = ''] of guide.matchAll(/^```python\n# (\w+\.py)\n(.*?)^```$/gms))
      await writeFile(join(project, name), code)
  })

  test('has the version of the npm package, no dependencies and no build files', async () => {
    const code = 'from importlib.metadata import *; print(version("carillon"), requires("carillon"))'
    expect(await outputOf(project, [python, '-c', code])).toBe(`${VERSION} None`)
    const files = await readdir(join(project, SOURCE), { recursive: true })
    expect(files.filter(file => !file.endsWith('.py')).sort()).toEqual([
      'carillon',
      join('carillon', 'py.typed'),
      'pyproject.toml',
    ])
  })

  test('runs a task to its result with a worker key', async () => {
    const node = await createNode({ store: 'memory', http: '127.0.0.1:0', log: false })
    onTestFinished(() => node.close({ graceMs: 0 }))
    const { key } = await node.keys.add({ name: 'python', role: 'worker' })
    const env = { CARILLON_URL: node.http?.url, CARILLON_TOKEN: key }
    const worker = spawn(python, ['worker.py'], {
      cwd: project,
      env: { ...process.env, ...env },
      stdio: 'inherit',
    })
    onTestFinished(() => void worker.kill('SIGKILL'))
    expect(await outputOf(project, [python, 'schedule.py'], env)).toBe('3\nTrue')
  })

  test('passes mypy --strict, as do the examples', async () => {
    const files = [`${SOURCE}/carillon`, 'worker.py', 'schedule.py']
    expect(await outputOf(project, [python, '-m', 'mypy', '--strict', ...files])).toMatch(/^Success/)
  })
})

import { execFile } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'

test('a node with a data directory runs a task under the permission model', async () => {
  const cwd = await mkdtemp(join(tmpdir(), 'carillon-permission-'))
  onTestFinished(() => rm(cwd, { recursive: true }))
  await writeFile(
    join(cwd, 'app.mjs'),
    `import { createNode } from '${new URL('../../src/index.ts', import.meta.url)}'
    const node = await createNode({ dataDir: './data', handlers: { mail: () => 'sent' } })
    const [task] = await node.schedule(Array(4).fill({ name: 'mail', payload: 'x'.repeat(200_000) }))
    console.log(await task.result())
    await node.close()`,
  )
  const grants = ['--allow-fs-read=*', `--allow-fs-write=${cwd}`, '--allow-worker', '--allow-addons']
  const { stdout } = await promisify(execFile)(process.execPath, ['--permission', ...grants, 'app.mjs'], {
    cwd,
  })
  expect(stdout).toBe('sent\n')
})

import { execFile, execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

test('a node works despite hanging reads and leaves UV_THREADPOOL_SIZE unset', async () => {
  expect(await beside(10)).toEqual(['answered', 'undefined'])
})

test('a node warns when the thread pool is exhausted and then recovers', async () => {
  expect(await beside(2, { UV_THREADPOOL_SIZE: '2' })).toEqual(['UV_THREADPOOL_SIZE=64', 'answered', '2'])
})

/** Runs a program in which `reads` file reads hang from startup until the warning. Returns its output. */
async function beside(reads: number, env: NodeJS.ProcessEnv = {}): Promise<string[]> {
  const directory = mkdtempSync(join(tmpdir(), 'carillon-pool-'))
  const pipe = join(directory, 'pipe')
  execFileSync('mkfifo', [pipe])
  const script = `
    import { open, openSync } from 'node:fs'
    import { createNode } from '${new URL('../../../src/index.ts', import.meta.url)}'
    process.on('warning', ({ message }) => {
      const named = /UV_THREADPOOL_SIZE\\S*/.exec(message)
      if (named === null) return
      console.log(named[0])
      // Opening a pipe for reading and writing does not wait, and ends the wait of others.
      openSync('${pipe}', 'r+')
    })
    for (let n = 0; n < ${reads}; n++) open('${pipe}', () => undefined)
    const node = await createNode({ dataDir: '${join(directory, 'data')}' })
    await node.schedule({ name: 'later', after: '1h' })
    console.log('answered')
    console.log(process.env.UV_THREADPOOL_SIZE)
    // Nothing but the end of the process ends the reads.
    process.kill(process.pid, 'SIGKILL')
  `
  const { UV_THREADPOOL_SIZE: _, ...rest } = process.env
  const run = promisify(execFile)(process.execPath, ['--input-type=module', '-e', script], {
    env: { ...rest, ...env },
  })
  const { stdout } = await run.catch((error: { stdout: string }) => error)
  rmSync(directory, { recursive: true })
  return stdout.trim().split('\n')
}

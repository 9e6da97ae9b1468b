import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { Worker } from 'node:worker_threads'
import { describe, expect, test } from 'vitest'
import { runCommand } from '../../../src/adapters/shell/shell.ts'
import { isLinux, isPosix } from '../../support/platform.ts'

const never = new AbortController().signal

describe.runIf(isPosix)("a command's standard streams", () => {
  test.each([
    ['echo a >> /dev/stdout 2>&1', 'a\n', ''],
    ['echo a; echo b > /dev/stdout; echo c', 'a\nb\nc\n', ''],
    ['echo a | tee /dev/stderr', 'a\n', 'a\n'],
    ['cat /dev/stdin', 'input', ''],
    ['cat; cat /dev/stdin', 'input', ''],
    ['(sleep 0.1; echo late > /dev/stdout) 2>&- &', 'late\n', ''],
  ])('can be opened by path: %s', async (command, stdout, stderr) => {
    expect(await runCommand({ command, stdin: 'input' }, never)).toMatchObject({
      exitCode: 0,
      stdout,
      stderr,
    })
  })

  test('carry more input than a pipe holds', async () => {
    const { stdout } = await runCommand({ command: 'wc -c < /dev/stdin', stdin: 'x'.repeat(1e6) }, never)
    expect(Number(stdout)).toBe(1e6)
  })

  test.runIf(isLinux)('are closed after a run and after a failed start', async () => {
    const count = (): number => readdirSync('/proc/self/fd').length
    const spec = { command: 'true', stdin: 'x'.repeat(200_000) }
    await runCommand(spec, never)
    const before = count()
    for (let i = 0; i < 5; i++) {
      await runCommand(spec, never)
      await expect(runCommand({ ...spec, env: { LONG: 'x'.repeat(3e6) } }, never)).rejects.toThrow('E2BIG')
    }
    await expect.poll(count).toBeLessThanOrEqual(before)
  })

  test('work in a worker thread without descriptor warnings', async () => {
    const source = `const { parentPort, workerData } = require('node:worker_threads')
      import(workerData).then(async ({ runCommand }) => {
        const seen = []
        process.on('warning', ({ message }) => /descriptor/.test(message) && seen.push(message))
        for (const stdin of 'abc') seen.push((await runCommand({ command: 'cat', stdin }, new AbortController().signal)).stdout)
        parentPort.postMessage(seen)
      })`
    const workerData = import.meta.resolve('../../../src/adapters/shell/shell.ts')
    const [seen] = await once(new Worker(source, { eval: true, workerData }), 'message')
    expect(seen).toEqual(['a', 'b', 'c'])
  })
})

/** Runs the worker example as a separate process. */

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { ROOT } from '../architecture/source.ts'

test('the worker example runs handlers inline, in a thread, in a process and at an HTTP service', async () => {
  const { stdout } = await promisify(execFile)(process.execPath, [join(ROOT, 'examples/workers/main.ts')])
  expect(stdout.trimEnd().split('\n')).toEqual([
    'here: 9592 primes, on the main thread: true',
    'in-a-thread: 9592 primes, on the main thread: false',
    'in-a-process: 9592 primes, on the main thread: true',
    'at-a-service: 3 words',
  ])
})

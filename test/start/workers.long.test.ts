/** The examples of handlers in each place, run as their reader would. */

import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { ROOT } from '../architecture/source.ts'

test('the same file runs here, in a thread and in a process, and a service checks who asks', async () => {
  const { stdout } = await promisify(execFile)(process.execPath, [join(ROOT, 'examples/workers/main.ts')])
  expect(stdout.trimEnd().split('\n')).toEqual([
    'here: 9592 primes, on the main thread: true',
    'in-a-thread: 9592 primes, on the main thread: false',
    'in-a-process: 9592 primes, on the main thread: true',
    'at-a-service: 3 words',
  ])
})

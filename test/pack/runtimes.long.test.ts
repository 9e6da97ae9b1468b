/** Runs the packed package on the official builds of Bun and Deno. */

import { join } from 'node:path'
import { beforeAll, expect, test } from 'vitest'
import { installProject, outputOf } from './project.ts'

const OFFLINE = { DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' }
// The install scripts that would link these binaries do not run.
const BUN = `@oven/bun-linux-${process.arch === 'arm64' ? 'aarch64' : process.arch}/bin/bun`
const DENO = `@deno/linux-${process.arch}-glibc/deno`

let project: string

beforeAll(async () => {
  project = await installProject('runtimes')
})

test.runIf(process.platform === 'linux').each([
  { name: 'Bun', binary: BUN, args: ['--no-install'], rejected: ['memoryMb: UNSUPPORTED'] },
  { name: 'Deno', binary: DENO, args: ['run', '-A'], rejected: [] },
])('on $name, each use works or is rejected at start', async ({ binary, args, rejected }) => {
  const output = await outputOf(
    project,
    [join(project, 'node_modules', binary), ...args, 'uses.mjs'],
    OFFLINE,
  )
  const lines = output.split('\n')
  expect(lines.filter(line => !line.endsWith(': ok'))).toEqual(rejected)
  expect(lines.at(-1)).toBe('testing: ok')
})

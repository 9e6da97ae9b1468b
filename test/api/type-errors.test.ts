/**
 * Tests compiler errors for invalid schedule() calls. TypeScript reports only the last overload, so that overload must
 * reveal the mistake.
 */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { ROOT } from '../architecture/source.ts'

const CALLS: ReadonlyArray<readonly [call: string, error: string]> = [
  ["{ name: 'mail', payload: { too: 5 } }", "'too' does not exist in type '{ to: string; }'"],
  ["{ name: 'mail', payload: { to: 5 } }", "Type 'number' is not assignable to type 'string'"],
  ["{ name: 'mail' }", "Property 'payload' is missing in type '{ name: \"mail\"; }'"],
  ["{ name: 'mail', payload: { to: 'a' }, crom: '' }", "'crom' does not exist in type"],
  ["[{ name: 'mail', payload: { too: 5 } }]", "'too' does not exist in type '{ to: string; }'"],
  ["[{ name: 'mail', payload: { to: 5 } }]", "Type 'number' is not assignable to type 'string'"],
  ["[{ name: 'other', crom: '' }]", "'crom' does not exist in type"],
]

test('the type error for an invalid task or task list names the mistake', () => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-type-errors-'))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  const head = `import type { Run } from 'handlers/handler-types'
import type { Node } from 'types'
declare const node: Node<{ mail: (run: Run<{ to: string }>) => void }>
`
  writeFileSync(
    join(folder, 'calls.mts'),
    head + CALLS.map(([call]) => `await node.schedule(${call})\n`).join(''),
  )
  const config = {
    extends: join(ROOT, 'tsconfig.json'),
    compilerOptions: {
      // Compiling the whole package would be slow.
      paths: { '*': [join(ROOT, 'src/api/*.ts')] },
      typeRoots: [join(ROOT, 'node_modules/@types')],
    },
    include: ['calls.mts', join(ROOT, 'src/**/*.d.ts')],
  }
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config))
  const tsc = join(ROOT, 'node_modules', 'typescript', 'bin', 'tsc')
  const { stdout } = spawnSync(process.execPath, [tsc, '-p', folder, '--pretty', 'false'], {
    encoding: 'utf8',
  })
  const errors = stdout.split(/^(?=\S)/m)
  expect(errors).toHaveLength(CALLS.length)
  for (const [i, [, error]] of CALLS.entries()) expect(errors[i]).toContain(error)
})

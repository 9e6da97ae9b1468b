import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'

interface Bundler {
  build(options: object): Promise<unknown>
}

const folder = mkdtempSync(join(tmpdir(), 'carillon-bundle-'))
afterAll(() => rmSync(folder, { recursive: true }))

test.each([
  ['es', 'mjs'],
  ['cjs', 'cjs'],
])('bundling Carillon (%s) gives an error with a remedy', async (format, extension) => {
  // Use vitest's bundler, which applications use too.
  const { build } = (await import(
    createRequire(import.meta.resolve('vitest')).resolve('rolldown')
  )) as Bundler
  const input = join(folder, 'program.js')
  writeFileSync(
    input,
    `import { createNode } from ${JSON.stringify(join(import.meta.dirname, '../../src/index.ts'))}
    createNode().then(() => console.log('started'), error => console.log(error.code, error.message))`,
  )
  const dir = join(folder, format)
  const names = { entryFileNames: `[name].${extension}`, chunkFileNames: `[name].${extension}` }
  await build({ input, platform: 'node', logLevel: 'silent', output: { dir, format, ...names } })
  const said = execFileSync(process.execPath, [join(dir, `program.${extension}`)], { encoding: 'utf8' })
  expect(said).toMatch(
    /^UNSUPPORTED Carillon cannot find its worker thread files, because it was bundled.*--external/,
  )
})

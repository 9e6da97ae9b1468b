import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'

const folder = mkdtempSync(join(tmpdir(), 'carillon-prepare-'))
afterAll(() => rmSync(folder, { recursive: true }))

/** Runs the prepare script as npm does, in a clone with a stub build. */
function prepare(project: string): { readonly status: number | null; readonly isBuilt: boolean } {
  const clone = mkdtempSync(join(folder, 'clone-'))
  mkdirSync(join(clone, 'scripts'))
  cpSync(new URL('../../scripts/prepare.mjs', import.meta.url), join(clone, 'scripts', 'prepare.mjs'))
  writeFileSync(
    join(clone, 'scripts', 'build.ts'),
    `import { mkdirSync } from 'node:fs'\nconst name: string = 'dist'\nmkdirSync(name)`,
  )
  const env = { ...process.env, npm_config_local_prefix: project === '' ? clone : project }
  const { status } = spawnSync(process.execPath, ['scripts/prepare.mjs'], { cwd: clone, env })
  return { status, isBuilt: existsSync(join(clone, 'dist')) }
}

test('installing from git builds the package', () => {
  expect(prepare(folder)).toEqual({ status: 0, isBuilt: true })
})

test('the packed package includes the build and has no install scripts', () => {
  const text = readFileSync(new URL('../../package.json', import.meta.url), 'utf8')
  const { files, scripts } = JSON.parse(text) as { files: string[]; scripts: Record<string, string> }
  expect(files).toContain('dist')
  expect(scripts.prepack).toBe('npm run build')
  expect(Object.keys(scripts).filter(name => /^(?:pre|post)?install$/.test(name))).toEqual([])
})

test('an install in a checkout builds nothing', () => {
  expect(prepare('')).toEqual({ status: 0, isBuilt: false })
})

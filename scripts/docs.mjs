/**
 * Runs the documentation tools. Their dependencies are installed into site/ on first use, so the root install stays small.
 * The site includes the API reference, which is generated first and is not committed.
 *
 *     serve      serves the manual with live reload (further arguments, such as --port, go to VitePress)
 *     generate   rewrites the committed, generated pages under docs/reference, and the schemas of the HTTP responses
 *     build      writes the static site to site/.vitepress/dist, and fails on a dead link
 *     check      type-checks site/, fails on an outdated generated file, then builds
 */

import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const site = join(import.meta.dirname, '..', 'site')
const VITEPRESS = 'node_modules/vitepress/bin/vitepress.js'
const [command = '', ...rest] = process.argv.slice(2)

const api = ['reference/write-api.ts']
const build = [VITEPRESS, 'build', '.', ...rest]
const scripts = new Map([
  ['serve', [api, [VITEPRESS, 'dev', '.', ...rest]]],
  ['generate', [['reference/schemas.ts'], ['reference/main.ts']]],
  ['build', [api, build]],
  [
    'check',
    [
      ['../node_modules/typescript/bin/tsc', '-p', '.'],
      ['reference/schemas.ts', '--check'],
      ['reference/main.ts', '--check'],
      api,
      build,
    ],
  ],
]).get(command)

if (scripts === undefined) {
  console.error('Usage: node scripts/docs.mjs serve | generate | build | check')
  process.exit(2)
}

if (!existsSync(join(site, '..', 'node_modules'))) {
  console.error(
    "The reference is generated from Carillon's source, which needs its dependencies. Run `npm ci` first.",
  )
  process.exit(1)
}

install()
for (const script of scripts)
  exitOnFailure(spawnSync(process.execPath, script, { cwd: site, stdio: 'inherit' }))

/** Installs the site's dependencies, unless the current lockfile is already installed. */
function install() {
  const lockfile = readFileSync(join(site, 'package-lock.json'), 'utf8')
  const installed = join(site, 'node_modules', '.installed-lockfile')
  if (existsSync(installed) && readFileSync(installed, 'utf8') === lockfile) return
  console.log('Installing the dependencies of the documentation site.')
  // On Windows, npm is a batch file and needs a shell.
  exitOnFailure(
    spawnSync('npm ci --include=dev --ignore-scripts', { cwd: site, stdio: 'inherit', shell: true }),
  )
  writeFileSync(installed, lockfile)
}

function exitOnFailure({ error, status }) {
  if (error !== undefined) throw error
  if (status !== 0) process.exit(status ?? 1)
}

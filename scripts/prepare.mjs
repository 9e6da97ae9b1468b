/**
 * npm's `prepare` script. It builds `dist` when a project installs Carillon from git or from an unbuilt folder, but not
 * for `npm ci` in Carillon's own checkout. This file is JavaScript because `npm ci` may run with any Node.js version.
 */

import { spawnSync } from 'node:child_process'
import { existsSync, realpathSync } from 'node:fs'
import { join } from 'node:path'

const root = realpathSync(join(import.meta.dirname ?? '.', '..'))
// The project in which npm runs. In a checkout, this is Carillon itself.
const project = process.env.npm_config_local_prefix
const isDependency = project !== undefined && existsSync(project) && realpathSync(project) !== root

if (isDependency && !existsSync(join(root, 'dist'))) {
  // Node.js before 22.18 needs a flag to run TypeScript.
  const flags = process.features.typescript ? [] : ['--experimental-strip-types', '--no-warnings']
  const { status } = spawnSync(process.execPath, [...flags, join(root, 'scripts', 'build.ts')], {
    stdio: 'inherit',
  })
  process.exitCode = status ?? 1
}

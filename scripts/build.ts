/**
 * `npm run build` rebuilds `dist`. It also runs before `npm pack` and `npm publish`, so it must work in a fresh clone
 * and without a shell. docs/internals/packaging.md describes the output.
 */

import { existsSync, rmSync } from 'node:fs'
import { bundleScript, writePage } from './dashboard.ts'
import { writeDeclarations } from './package/declarations.ts'
import { writeEmbedded } from './package/embedded.ts'
import { dist, tsc } from './package/layout.ts'
import { writeLicences } from './package/licences.ts'
import { writeCommonJs, writeEsModules } from './package/modules.ts'
import { writeTracedFiles } from './package/tracing.ts'

if (!existsSync(tsc)) fail('TypeScript is not installed: run `npm ci` first.')

rmSync(dist, { recursive: true, force: true })
const declarations = writeDeclarations()
const dashboardScript = bundleScript()
const dashboard = dashboardScript.then(writePage)
const bundles = [writeEsModules(), writeCommonJs(), writeEmbedded(dashboard)]
try {
  // Wait for every step even if one fails, so that none writes to `dist` after the cleanup.
  await Promise.allSettled([declarations, dashboard, ...bundles])
  await declarations
  writeLicences([await dashboardScript, ...(await Promise.all(bundles)).flat()])
  writeTracedFiles()
} catch (error) {
  // Remove partial output, so that it cannot be mistaken for a complete build.
  rmSync(dist, { recursive: true, force: true })
  fail(error instanceof Error ? error.message : String(error))
}

function fail(why: string): never {
  console.error(`build: ${why}`)
  process.exit(1)
}

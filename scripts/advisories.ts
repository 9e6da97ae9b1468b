/**
 * `npm run advisories` checks the bundled packages for security advisories. The lockfile cannot tell them from
 * development tools, so this script runs `npm audit` on the packages that the SBOM lists.
 *
 * The exit code is 0 if no package has an advisory, 1 if one has, and 2 if the check could not be made.
 */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { dist } from './package/layout.ts'

type Component = Readonly<Record<'name' | 'version', string>>
type Advisory = Readonly<Record<'name' | 'range' | 'severity' | 'title' | 'url', string>>

interface AuditReport {
  /** A string in `via` names a vulnerable dependency, which has its own entry. */
  readonly vulnerabilities?: Readonly<Record<string, { readonly via: ReadonlyArray<Advisory | string> }>>
}

try {
  const sbom = readFileSync(process.argv[2] ?? join(dist, 'sbom.cdx.json'), 'utf8')
  const { components } = JSON.parse(sbom) as { components: readonly Component[] }
  if (components.length === 0) throw new Error('The SBOM lists no packages.')
  const advisories = audit(components)
  for (const { name, range, severity, title, url } of advisories)
    console.log(`${name} ${range} (${severity}): ${title} ${url}`)
  console.log(`Checked ${components.length} bundled packages. Advisories: ${advisories.length}.`)
  process.exitCode = advisories.length === 0 ? 0 : 1
} catch (error) {
  console.error(`The bundled packages were not checked. ${(error as Error).message}`)
  process.exitCode = 2
}

function audit(components: readonly Component[]): Advisory[] {
  const cwd = mkdtempSync(join(tmpdir(), 'carillon-advisories-'))
  writeProject(cwd, components)
  // In offline mode, npm reports no advisories without asking. On Windows, npm is a batch file and needs a shell.
  const { stdout, stderr } = spawnSync('npm audit --json --package-lock-only --offline=false', {
    cwd,
    encoding: 'utf8',
    shell: true,
  })
  rmSync(cwd, { recursive: true })
  const { vulnerabilities } = JSON.parse(stdout || '{}') as AuditReport
  if (vulnerabilities === undefined)
    throw new Error(`npm got no report from the registry's advisory service.\n${stderr.trim()}`)
  return Object.values(vulnerabilities).flatMap(({ via }) => via.filter(each => typeof each !== 'string'))
}

/** Each package gets an alias, because several versions of one package can be bundled. */
function writeProject(folder: string, components: readonly Component[]): void {
  const dependencies: Record<string, string> = {}
  const packages: Record<string, object> = { '': { dependencies } }
  for (const [i, { name, version }] of components.entries()) {
    dependencies[`bundled-${i}`] = `npm:${name}@${version}`
    packages[`node_modules/bundled-${i}`] = { name, version }
  }
  writeFileSync(join(folder, 'package.json'), JSON.stringify({ dependencies }))
  writeFileSync(join(folder, 'package-lock.json'), JSON.stringify({ lockfileVersion: 3, packages }))
}

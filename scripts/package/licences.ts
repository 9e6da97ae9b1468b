import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { OutputChunk } from 'rolldown'
import { about, dist } from './layout.ts'

/** Writes the licences of the bundled packages, and an SBOM for vulnerability scanners. */
export function writeLicences(chunks: readonly OutputChunk[]): void {
  const modules = chunks.flatMap(({ modules }) => Object.keys(modules))
  const folders = new Set(
    modules.flatMap(id => /^\0?(.*[\\/]node_modules[\\/](?:@[^\\/]+[\\/])?[^\\/]+)[\\/]/.exec(id)?.[1] ?? []),
  )
  const packages = [...folders]
    .map(folder => {
      const { name, version, license } = JSON.parse(
        readFileSync(join(folder, 'package.json'), 'utf8'),
      ) as Record<'name' | 'version' | 'license', string>
      const file = readdirSync(folder).find(each => /^licen[cs]e/i.test(each))
      return {
        name,
        version,
        license,
        text: file === undefined ? '' : readFileSync(join(folder, file), 'utf8'),
      }
    })
    .sort((a, b) => a.name.localeCompare(b.name) || a.version.localeCompare(b.version))
  const texts = packages.map(each => `${each.name} ${each.version}: ${each.license}\n\n${each.text.trim()}\n`)
  writeFileSync(join(dist, 'licences.txt'), texts.join(`\n${'-'.repeat(80)}\n\n`))
  const components = packages.map(({ name, version, license }) => ({
    type: 'library',
    name,
    version,
    purl: `pkg:npm/${name.replace('@', '%40')}@${version}`,
    licenses: [{ expression: license }],
  }))
  const bill = {
    bomFormat: 'CycloneDX',
    specVersion: '1.6',
    version: 1,
    metadata: { component: { type: 'library', name: about.name, version: about.version } },
    components,
  }
  writeFileSync(join(dist, 'sbom.cdx.json'), `${JSON.stringify(bill, null, 1)}\n`)
}

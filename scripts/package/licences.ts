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
  const byVersion = new Map([...folders].map(readPackage).map(each => [`${each.name}@${each.version}`, each]))
  const packages = [...byVersion.values()].sort(
    (a, b) => a.name.localeCompare(b.name) || a.version.localeCompare(b.version),
  )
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

function readPackage(folder: string): Record<'name' | 'version' | 'license' | 'text', string> {
  const read = (file: string): string => readFileSync(join(folder, file), 'utf8')
  const readAll = (names: RegExp): string =>
    readdirSync(folder)
      .filter(file => names.test(file))
      .map(read)
      .join('\n')
  const { name, version, license, repository } = JSON.parse(read('package.json'))
  const text =
    readAll(/^licen[cs]e/i) ||
    /^#+ licen[cs]e\s(.*?)(?=^#|(?!.))/ims.exec(readAll(/^readme/i))?.[1] ||
    `The package contains no licence text. See ${repository?.url ?? repository ?? `the npm package ${name}`}.`
  // The Apache licence requires redistributors to include NOTICE files.
  return { name, version, license, text: `${text}\n${readAll(/^notice/i)}` }
}

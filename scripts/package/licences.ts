import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { OutputChunk } from 'rolldown'
import { about, dist } from './layout.ts'

type BundledPackage = Readonly<Record<'name' | 'version' | 'license' | 'text', string>>

const COPYRIGHT_LINE = /copyright(?!\s+(?:notice|holder))|©/i
/** The licences that may be bundled, each with the patterns that its complete text matches. */
const LICENCES: Readonly<Record<string, readonly RegExp[]>> = {
  MIT: [COPYRIGHT_LINE, /Permission is hereby granted/],
  ISC: [COPYRIGHT_LINE, /Permission to use, copy, modify/],
  'BSD-2-Clause': [COPYRIGHT_LINE, /Redistribution and use in source/],
  'Apache-2.0': [/END OF TERMS AND CONDITIONS/],
}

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
  const texts = packages.map(
    each => `${each.name} ${each.version}: ${each.license}\n\n${completeLicence(each).trim()}\n`,
  )
  texts.push(storedText('apache-2.0'))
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

/** Returns the package's notices with its licence terms. Throws if the terms are missing or not allowed. */
export function completeLicence({ name, version, license, text }: BundledPackage): string {
  const choices = String(license).split(' OR ')
  if (choices.some(choice => LICENCES[choice]?.every(pattern => pattern.test(text)))) return text
  // The Apache licence names no copyright holder, so one copy serves every package.
  if (choices.includes('Apache-2.0'))
    return `${text.trim()}\n\nRedistributed under the Apache License, Version 2.0. Its complete text is at the end of this file.`
  // The package has no licence file. Its source files carry these notices.
  if (name === '@bufbuild/protobuf' && license === '(Apache-2.0 AND BSD-3-Clause)')
    return storedText('bufbuild-protobuf')
  // The npm packages omit the LICENSE file of their repository, github.com/redis/node-redis.
  if (license === 'MIT' && /^(?:redis$|@redis\/)/.test(name)) return storedText('redis')
  throw new Error(
    `Cannot bundle ${name} ${version}: its licence (${license}) is not allowed, or the package lacks the licence text. Review the licence, and add it in scripts/package/licences.ts.`,
  )
}

function storedText(name: string): string {
  return readFileSync(join(import.meta.dirname, 'licence-texts', `${name}.txt`), 'utf8')
}

function readPackage(folder: string): BundledPackage {
  const read = (file: string): string => readFileSync(join(folder, file), 'utf8')
  const readAll = (names: RegExp): string =>
    readdirSync(folder)
      .filter(file => names.test(file))
      .map(read)
      .join('\n')
  const { name, version, license } = JSON.parse(read('package.json'))
  const text =
    readAll(/^licen[cs]e/i) || /^#+ licen[cs]e\s(.*?)(?=^#|(?!.))/ims.exec(readAll(/^readme/i))?.[1] || ''
  // The Apache licence requires redistributors to include NOTICE files.
  return { name, version, license, text: `${text}\n${readAll(/^notice/i)}` }
}

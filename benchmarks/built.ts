/** Builds the JavaScript that measured processes run. Loading TypeScript would add up to 100 MB to their memory. */

import { basename, join } from 'node:path'
import { builtPackage } from '../test/support/instances.ts'
import { freshDir } from './measure.ts'

let entry: string | undefined
const programs = new Map<string, Promise<string>>()

/** Builds the package once, and returns its entry file. */
export function packageEntry(): string {
  entry ??= builtPackage()
  return entry
}

/** Bundles a benchmark's child program once, and returns the bundle's path. */
export function builtProgram(source: string): Promise<string> {
  const program = programs.get(source) ?? bundle(source)
  programs.set(source, program)
  return program
}

async function bundle(source: string): Promise<string> {
  const { build } = await import('rolldown')
  const file = join(freshDir(), `${basename(source, '.ts')}.mjs`)
  await build({ input: source, platform: 'node', output: { file } })
  return file
}

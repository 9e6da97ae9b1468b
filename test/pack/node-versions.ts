/** Installs other versions of Node.js. */

import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { npm } from './project.ts'

export const OLDEST = '22.12.0'

/** Installs the platform packages behind the `node` package directly, so that no install script has to run. */
export async function installNodes(folder: string, versions: readonly string[]): Promise<void> {
  await mkdir(folder, { recursive: true })
  await writeFile(join(folder, 'package.json'), JSON.stringify({ name: 'nodes', private: true }))
  const platform = process.platform === 'win32' ? 'win' : process.platform
  const prefix = platform === 'darwin' && process.arch === 'arm64' ? 'node-bin' : 'node'
  const specs = versions.map(
    version => `${aliasOf(version)}@npm:${prefix}-${platform}-${process.arch}@${version}`,
  )
  await npm(['install', '--prefer-offline', '--no-bin-links', ...specs], folder)
}

export function nodeIn(folder: string, version: string): string {
  return join(
    folder,
    'node_modules',
    aliasOf(version),
    'bin',
    process.platform === 'win32' ? 'node.exe' : 'node',
  )
}

function aliasOf(version: string): string {
  return `node-${version.replaceAll('.', '-')}`
}

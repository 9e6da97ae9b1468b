import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { dist, ENTRIES, placeOf, root, tsc, writeToDist } from './layout.ts'

/**
 * Writes the declarations that are reachable from an entry point. tsc first emits `src`, `testing` and the required
 * parts of `sim` as sibling folders. An ES module can import CommonJS declarations, so only the entry points are written
 * in both formats.
 */
export async function writeDeclarations(): Promise<void> {
  const made = join(dist, 'types')
  const compiler = spawn(process.execPath, [tsc, '-p', 'tsconfig.build.json', '--outDir', made], {
    cwd: root,
    stdio: 'inherit',
  })
  const [status, signal] = await once(compiler, 'exit')
  if (status !== 0) throw new Error(`tsc ended with ${signal ?? `exit code ${status}`}; no dist was made.`)
  const entries = ENTRIES.map(name => `${name}.d.ts`)
  const wanted = [...entries]
  const seen = new Set(wanted)
  for (const name of wanted) {
    const text = readFileSync(join(made, name), 'utf8')
    for (const [, path = ''] of text.matchAll(/(?:from |import\(|import )['"](\.[^'"]+)\.[jt]s['"]/g)) {
      const next = join(dirname(name), `${path}.d.ts`)
      // The file may not exist, because the pattern also matches imports in doc comment examples.
      if (seen.has(next) || !existsSync(join(made, next))) continue
      seen.add(next)
      wanted.push(next)
    }
    const esm = /^src[\\/]/.test(name)
      ? text
      : text.replace(/((?:from |import\(|import )['"](?:\.\.\/)+)src\//g, '$1')
    // Lines that start with an asterisk are doc comments, whose examples must not change.
    const commonJs = esm.replace(/^(?!\s*\/?\*).+/gm, line =>
      line.replace(/((?:from |import\(|import )['"]\.[^'"]+)\.[jt]s(?=['"])/g, '$1.cjs'),
    )
    writeToDist(placeOf(name).replace(/\.ts$/, '.cts'), commonJs)
    if (entries.includes(name)) writeToDist(placeOf(name), commonJs)
  }
  rmSync(made, { recursive: true })
}

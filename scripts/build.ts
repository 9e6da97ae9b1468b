/**
 * `npm run build`: the package's `dist`, made anew. It also runs before `npm pack` and `npm publish`, so it works on a fresh clone, and
 * needs no shell.
 *
 * rolldown puts what the package needs of others into its own files: one for each way in and each thread, and parts that several of them share,
 * or that are loaded when they are needed. Outside stay packages with a binary, and those that users bring. tsc writes the types, a file for each
 * file of the source; the page that nodes serve is one more file: dashboard.ts.
 */

import { spawnSync } from 'node:child_process'
import { existsSync, globSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, sep } from 'node:path'
import { type CodeSplittingGroup, type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { cronFieldsOnly } from './cron-parser-plugin.ts'
import { buildPage } from './dashboard.ts'

const root = join(import.meta.dirname, '..')
const dist = join(root, 'dist')
const tsc = join(root, 'node_modules', 'typescript', 'bin', 'tsc')
const { dependencies, peerDependencies, ...about } = JSON.parse(
  readFileSync(join(root, 'package.json'), 'utf8'),
) as Record<'dependencies' | 'peerDependencies', Record<string, string>> & { name: string; version: string }

/** What users import. */
const ENTRIES = [
  ...[
    'src/index',
    'src/http/index',
    'src/integrations/guard/index',
    'src/integrations/outbox/index',
    'testing/index',
  ],
  ...[
    'src/integrations/frameworks/fastify',
    'src/integrations/frameworks/nest',
    'src/integrations/frameworks/shared-node',
  ],
]
/** What is started as a program or a thread. */
const PROGRAMS = [
  'src/cli/main',
  'src/cli/check-host',
  'src/adapters/threads/engine-thread',
  'src/adapters/threads/client-thread',
  'src/api/workers/worker-host',
]
/** What is to start quickly, by whom it is for: see `filesOfStarts`. */
const STARTS = {
  user: 'src/index.ts',
  engine: 'src/adapters/threads/engine-thread.ts',
  client: 'src/adapters/threads/client-thread.ts',
  worker: 'src/api/workers/worker-host.ts',
  http: 'src/http/index.ts',
  cli: 'src/{check-node,cli/{program,machine,http-node,commands/*}}.ts',
}
/** Starts that have much in common which no other one needs. */
const PAIRS = ['user-worker', 'engine-client']

if (!existsSync(tsc)) fail('TypeScript is not installed: run `npm ci` first.')

rmSync(dist, { recursive: true, force: true })
try {
  writeTypes()
  await writePrograms()
  await buildPage()
} catch (error) {
  // A part of it must not be taken for a build.
  rmSync(dist, { recursive: true, force: true })
  fail(error instanceof Error ? error.message : String(error))
}

/** Where a file of the source is in `dist`: there `src` is the root. */
function placeOf(path: string): string {
  return path.replace(/^src[\\/]/, '').replaceAll(sep, '/')
}

async function writePrograms(): Promise<void> {
  const bundle = await rolldown({
    input: Object.fromEntries(
      [...ENTRIES, ...PROGRAMS].map(name => [placeOf(name), join(root, `${name}.ts`)]),
    ),
    platform: 'node',
    external: (id, importer) => {
      const [name = ''] = /^(@[^/]+\/)?[^/]+/.exec(id) ?? []
      // The text format of metrics takes its types and a context from there, whether its user has that package or not.
      return name in dependencies || (name in peerDependencies && !importer?.includes('node_modules'))
    },
    plugins: [ownPlaces(), cronFieldsOnly()],
    onLog(level, { code, message }) {
      if (level === 'warn') throw new Error(`the package can't be built: ${code} ${message}`)
    },
  })
  const { output } = await bundle.generate({
    format: 'esm',
    entryFileNames: '[name].js',
    chunkFileNames: 'parts/[name]-[hash].js',
    sourcemap: true,
    codeSplitting: { groups: filesOfStarts() },
    comments: { legal: true, annotation: false, jsdoc: false },
  })
  await bundle.close()
  for (const file of output) {
    const path = join(dist, file.fileName)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, file.type === 'chunk' ? inLatin1(file.code) : withOwnSources(String(file.source)))
  }
  writePapers(output.filter(file => file.type === 'chunk'))
}

/**
 * Modules that the same starts load become one file. Else there would be one for each set of imports that lead to a module, those at need
 * included: 70 for `import 'carillon'`, and each takes a millisecond of CPU.
 */
function filesOfStarts(): CodeSplittingGroup[] {
  const startsOf = new Map<string, string[]>()
  const look = (graph: Parameters<Exclude<CodeSplittingGroup['name'], string>>[1]): void => {
    const filesOf = (pattern: string): string[] =>
      globSync(pattern, { cwd: root }).map(file => join(root, file))
    for (const [start, pattern] of Object.entries(STARTS)) {
      const loaded = new Set(filesOf(pattern))
      for (const id of loaded) {
        startsOf.set(id, [...(startsOf.get(id) ?? []), start])
        for (const next of graph.getModuleInfo(id)?.importedIds ?? []) loaded.add(next)
      }
    }
    // Also the check of Node's version: an old one may not be able to load what else would be in its file.
    for (const file of Object.values(STARTS).flatMap(filesOf)) startsOf.delete(file)
  }
  const fileOf = (starts: readonly string[] = []): string => {
    const name = starts.join('-')
    return starts.includes('http') ? 'http' : starts.length < 2 || PAIRS.includes(name) ? name : 'shared'
  }
  // A group takes along what its modules import, so what more starts load has the higher priority.
  return ['engine', 'user', ...PAIRS, 'shared', 'http'].map((file, i) => ({
    debugName: file,
    priority: i,
    name(id, graph) {
      if (startsOf.size === 0) look(graph)
      return fileOf(startsOf.get(id)) === file ? file : null
    },
  }))
}

/** One letter beyond Latin-1 doubles the memory that the whole text of a file takes. */
function inLatin1(code: string): string {
  return code.replace(/[^\0-\xff]/g, letter => `\\u${letter.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

/** A source map without the texts of other packages, which are half of all. */
function withOwnSources(text: string): string {
  const map = JSON.parse(text) as { sources: string[]; sourcesContent: Array<string | null> }
  const sourcesContent = map.sourcesContent.map((content, i) =>
    map.sources[i]?.includes('node_modules') ? null : content,
  )
  return JSON.stringify({ ...map, sourcesContent })
}

/** Files that are found beside a module are found beside its place in `dist`, whichever file it has become a part of. */
function ownPlaces(): Plugin {
  return {
    name: 'own-places',
    transform(code, id) {
      // The bundler's own runtime has no place: a path with its NUL would end a build of Next.js.
      if (id.startsWith('\0') || id.includes('node_modules') || !code.includes('import.meta.url')) return null
      const place = placeOf(relative(root, id)).replace(/\.ts$/, '.js')
      // Some bundles of users have no such URL.
      const url = `(import.meta.url && new URL("@dist/${place}", import.meta.url).href)`
      // Lines stay where they are.
      return { code: code.replaceAll('import.meta.url', url), map: null }
    },
    renderChunk(code, { fileName }) {
      const up = relative(dirname(fileName), '.').replaceAll(sep, '/') || '.'
      return code.includes('"@dist/') ? { code: code.replaceAll('"@dist/', `"${up}/`), map: null } : null
    },
  }
}

/** Licences of the packages that are inside, and a list of them for those who look for known faults. */
function writePapers(chunks: readonly OutputChunk[]): void {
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

/** The types that users can reach from an entry. tsc writes them beside each other: `src`, `testing`, and what that one needs of `sim`. */
function writeTypes(): void {
  const made = join(dist, 'types')
  const { status, signal, error } = spawnSync(
    process.execPath,
    [tsc, '-p', 'tsconfig.build.json', '--outDir', made],
    { cwd: root, stdio: 'inherit' },
  )
  if (error !== undefined) throw new Error(`tsc could not be started: ${error.message}`)
  if (status !== 0) throw new Error(`tsc ended with ${signal ?? `exit code ${status}`}; no dist was made.`)
  const wanted = ENTRIES.map(name => `${name}.d.ts`)
  const seen = new Set(wanted)
  for (const name of wanted) {
    const text = readFileSync(join(made, name), 'utf8')
    for (const [, path = ''] of text.matchAll(/(?:from |import\(|import )['"](\.[^'"]+)\.[jt]s['"]/g)) {
      const next = join(dirname(name), `${path}.d.ts`)
      // An example in a comment imports, too.
      if (seen.has(next) || !existsSync(join(made, next))) continue
      seen.add(next)
      wanted.push(next)
    }
    const file = join(dist, placeOf(name))
    mkdirSync(dirname(file), { recursive: true })
    writeFileSync(
      file,
      /^src[\\/]/.test(name) ? text : text.replace(/((?:from |import\(|import )['"](?:\.\.\/)+)src\//g, '$1'),
    )
  }
  rmSync(made, { recursive: true })
}

function fail(why: string): never {
  console.error(`build: ${why}`)
  process.exit(1)
}

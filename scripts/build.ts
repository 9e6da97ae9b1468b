/**
 * `npm run build` rebuilds `dist`. It also runs before `npm pack` and `npm publish`, so it must work in a fresh clone
 * and without a shell.
 *
 * rolldown bundles the source and its libraries into one file per entry point and thread, plus shared and lazily loaded
 * chunks. Native packages and peer dependencies stay external. tsc writes one declaration file per source file, and
 * dashboard.ts builds the dashboard.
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

/** The entry points that users import. */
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
/** The entry points of processes and threads. */
const PROGRAMS = [
  'src/cli/main',
  'src/cli/check-host',
  'src/adapters/threads/engine-thread',
  'src/adapters/threads/client-thread',
  'src/api/workers/worker-host',
]
/** The startup paths that must load quickly, by name. See `filesOfStarts`. */
const STARTS = {
  user: 'src/index.ts',
  engine: 'src/adapters/threads/engine-thread.ts',
  client: 'src/adapters/threads/client-thread.ts',
  worker: 'src/api/workers/worker-host.ts',
  http: 'src/http/index.ts',
  cli: 'src/{check-node,cli/{program,machine,http-node,commands/*}}.ts',
}
/** Pairs of startup paths that get their own chunk, because they share much code that no other path needs. */
const PAIRS = ['user-worker', 'engine-client']

if (!existsSync(tsc)) fail('TypeScript is not installed: run `npm ci` first.')

rmSync(dist, { recursive: true, force: true })
try {
  writeTypes()
  await writePrograms()
  await buildPage()
} catch (error) {
  // Remove partial output, so that it cannot be mistaken for a complete build.
  rmSync(dist, { recursive: true, force: true })
  fail(error instanceof Error ? error.message : String(error))
}

/** Returns a source file's path in `dist`, which omits the `src` prefix. */
function placeOf(path: string): string {
  return path.replace(/^src[\\/]/, '').replaceAll(sep, '/')
}

/** Returns an entry point's path in `dist`. Scripts load these files by path, so they keep their released locations. */
function entryPathOf(source: string): string {
  return source === 'src/http/index' ? 'api/http-client' : placeOf(source).replace(/^integrations\//, '')
}

async function writePrograms(): Promise<void> {
  const bundle = await rolldown({
    input: Object.fromEntries(
      [...ENTRIES, ...PROGRAMS].map(name => [entryPathOf(name), join(root, `${name}.ts`)]),
    ),
    platform: 'node',
    external: (id, importer) => {
      const [name = ''] = /^(@[^/]+\/)?[^/]+/.exec(id) ?? []
      // Bundle a peer dependency when a library imports it. The metrics serializer needs one even if the user has not
      // installed it.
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
 * Groups modules into chunks by the startup paths that load them. By default, each combination of importers, including
 * dynamic ones, would get a chunk. `import 'carillon'` would then load 70 files, at 1 ms of CPU time each.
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
    // Keep the entry modules out of the groups. This includes the Node.js version check, because an old Node.js may
    // fail to load the rest of a shared chunk.
    for (const file of Object.values(STARTS).flatMap(filesOf)) startsOf.delete(file)
  }
  const fileOf = (starts: readonly string[] = []): string => {
    const name = starts.join('-')
    return starts.includes('http') ? 'http' : starts.length < 2 || PAIRS.includes(name) ? name : 'shared'
  }
  // A group also captures its modules' imports, so groups that more startup paths load need a higher priority.
  return ['engine', 'user', ...PAIRS, 'shared', 'http'].map((file, i) => ({
    debugName: file,
    priority: i,
    name(id, graph) {
      if (startsOf.size === 0) look(graph)
      return fileOf(startsOf.get(id)) === file ? file : null
    },
  }))
}

/** Escapes characters outside Latin-1, because a single one doubles the memory that V8 needs for the file's source. */
function inLatin1(code: string): string {
  return code.replace(/[^\0-\xff]/g, letter => `\\u${letter.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

/** Removes third-party sources from a source map. They make up half of all source text. */
function withOwnSources(text: string): string {
  const map = JSON.parse(text) as { sources: string[]; sourcesContent: Array<string | null> }
  const sourcesContent = map.sourcesContent.map((content, i) =>
    map.sources[i]?.includes('node_modules') ? null : content,
  )
  return JSON.stringify({ ...map, sourcesContent })
}

/** Rewrites `import.meta.url` to the module's unbundled path in `dist`, so that relative URLs work from any chunk. */
function ownPlaces(): Plugin {
  return {
    name: 'own-places',
    transform(code, id) {
      // Skip the bundler's virtual runtime. The NUL character in its ID would break a Next.js build.
      if (id.startsWith('\0') || id.includes('node_modules') || !code.includes('import.meta.url')) return null
      const place = placeOf(relative(root, id)).replace(/\.ts$/, '.js')
      // `import.meta.url` is undefined in some users' bundles.
      const url = `(import.meta.url && new URL("@dist/${place}", import.meta.url).href)`
      // Line numbers do not change, so the source map stays valid.
      return { code: code.replaceAll('import.meta.url', url), map: null }
    },
    renderChunk(code, { fileName }) {
      const up = relative(dirname(fileName), '.').replaceAll(sep, '/') || '.'
      return code.includes('"@dist/') ? { code: code.replaceAll('"@dist/', `"${up}/`), map: null } : null
    },
  }
}

/** Writes the licences of the bundled packages, and an SBOM for vulnerability scanners. */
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

/**
 * Writes the declarations that are reachable from an entry point. tsc first emits `src`, `testing` and the required
 * parts of `sim` as sibling folders.
 */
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
      // The file may not exist, because the pattern also matches imports in doc comment examples.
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

/** Bundles the ES modules and the CommonJS entry points. Dependencies and peer dependencies stay external. */

import { globSync } from 'node:fs'
import { basename, join } from 'node:path'
import {
  type CodeSplittingGroup,
  type OutputChunk,
  type OutputOptions,
  type Plugin,
  rolldown,
} from 'rolldown'
import { minifySync } from 'rolldown/utils'
import { withConstantBindings } from './constant-bindings.ts'
import {
  COMMANDS,
  dependencies,
  ENTRIES,
  entryPathOf,
  failOnWarning,
  packageOf,
  peerDependencies,
  root,
  SHORT_LOCAL_NAMES,
  THREADS,
  writeToDist,
} from './layout.ts'
import { crossRealmChecks, importAsRequire, optionalImports, ownPlaces, replaceModule } from './plugins.ts'

/** The startup paths that must load quickly, by name. See `filesOfStarts`. */
const STARTS = {
  user: 'src/index.ts',
  engine: 'src/adapters/threads/engine-thread.ts',
  client: 'src/adapters/threads/{client,instance}-thread.ts',
  worker: 'src/api/workers/worker-host.ts',
  http: 'src/http/index.ts',
  cli: 'src/{check-node,cli/{program,machine,http-node,commands/*}}.ts',
}
/** Pairs of startup paths that get their own chunk, because they share much code that no other path needs. */
const PAIRS = ['user-worker', 'engine-client']
/** The chunks whose code runs for every task. */
const HOT_CHUNKS = ['engine', 'user', ...PAIRS, 'shared', 'base', 'mesh']

/** A chunk with a smaller share of Carillon's own code gets shorter local names, which keeps the installation small. */
const OWN_SHARE_MAX = 0.1

/** The test kit includes the database adapters, which import these large modules only for a real network. */
const REAL_NETWORK = /[\\/]adapters[\\/]\w+[\\/](?:libp2p-network|standby-listener|lan|multicast)\.ts$/

export function writeEsModules(): Promise<OutputChunk[]> {
  const plugins = [...ownPlaces('esm'), optionalImports(Object.keys(peerDependencies))]
  return writeModules([...ENTRIES, ...THREADS, ...COMMANDS], plugins, {
    format: 'esm',
    entryFileNames: '[name].js',
    chunkFileNames: 'parts/[name]-[hash].js',
    codeSplitting: { groups: filesOfStarts() },
  })
}

/** Covers only the application's thread. Carillon's own threads always run the ES modules. */
export function writeCommonJs(): Promise<OutputChunk[]> {
  return writeModules(
    ENTRIES,
    [
      ...ownPlaces('cjs'),
      importAsRequire(['@opentelemetry/api']),
      crossRealmChecks(),
      replaceModule(REAL_NETWORK, 'export {}'),
    ],
    {
      format: 'cjs',
      strict: true,
      exports: 'named',
      esModule: true,
      // Top-level variables are local too in CommonJS. Functions and classes keep their names.
      minify: { ...SHORT_LOCAL_NAMES, mangle: { toplevel: true, keepNames: true } },
      entryFileNames: '[name].cjs',
      chunkFileNames: 'parts/[name]-[hash].cjs',
    },
  )
}

async function writeModules(
  entries: string[],
  plugins: Plugin[],
  options: OutputOptions,
): Promise<OutputChunk[]> {
  const bundle = await rolldown({
    input: Object.fromEntries(entries.map(name => [entryPathOf(name), join(root, `${name}.ts`)])),
    platform: 'node',
    // A CommonJS module needs rolldown's runtime, which needs Node.js. `carillon/http` must also run in browsers.
    resolve: { alias: { 'fastest-levenshtein': 'fastest-levenshtein/esm/mod.js' } },
    // Bundle a peer dependency when a library imports it. The metrics serializer needs one even if the user has not
    // installed it.
    external: (id, importer) =>
      packageOf(id) in dependencies ||
      (packageOf(id) in peerDependencies && !importer?.includes('node_modules')),
    plugins,
    onLog: failOnWarning,
  })
  const { output } = await bundle.generate({
    ...options,
    comments: { legal: true, annotation: false, jsdoc: false },
  })
  await bundle.close()
  const chunks = output.filter(file => file.type === 'chunk')
  for (const chunk of chunks) {
    const code = withoutIndentation(
      chunk.fileName,
      options.format === 'esm' ? esModuleOf(chunk, chunks) : chunk.code,
    )
    writeToDist(chunk.fileName, inLatin1(withRuntimeImports(chunk.isEntry ? code : withShortExports(code))))
  }
  return chunks
}

function esModuleOf(chunk: OutputChunk, all: readonly OutputChunk[]): string {
  if (isThirdParty(chunk)) return withShortLocalNames(chunk)
  if (!isHot(chunk)) return chunk.code
  const hotFiles = all.filter(isHot).map(({ fileName }) => basename(fileName))
  return withConstantBindings(chunk.fileName, chunk.code, source => hotFiles.includes(basename(source)))
}

/** A chunk without modules only repeats the exports of another chunk. */
function isHot({ name, isEntry, moduleIds }: OutputChunk): boolean {
  return !isEntry && moduleIds.length > 0 && HOT_CHUNKS.includes(name)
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
    if (starts.includes('http')) return 'http'
    if (starts.length < 2 || PAIRS.includes(name)) return name
    // A client's thread needs only a small part of the shared code.
    return starts.includes('client') ? 'base' : 'shared'
  }
  // A group also captures its modules' imports, so groups that more startup paths load need a higher priority.
  return ['engine', 'user', ...PAIRS, 'shared', 'base', 'http'].map((file, i) => ({
    debugName: file,
    priority: i,
    name(id, graph) {
      if (startsOf.size === 0) look(graph)
      return fileOf(startsOf.get(id)) === file ? file : null
    },
  }))
}

function isThirdParty({ modules, code, isEntry }: OutputChunk): boolean {
  if (isEntry || Object.keys(modules).length === 0) return false
  const own = Object.entries(modules).filter(([id]) => !id.includes('node_modules'))
  return own.reduce((sum, [, { renderedLength }]) => sum + renderedLength, 0) < OWN_SHARE_MAX * code.length
}

function withShortLocalNames({ fileName, code }: OutputChunk): string {
  const codegen = { ...SHORT_LOCAL_NAMES.codegen, legalComments: 'inline' } as const
  const minified = minifySync(fileName, code, { ...SHORT_LOCAL_NAMES, codegen })
  if (minified.errors.length > 0) throw new Error(`Cannot minify ${fileName}: ${minified.errors[0]?.message}`)
  return minified.code
}

/** Keeps the installation small. Line breaks stay, because Node.js prints the whole line of an uncaught error. */
function withoutIndentation(fileName: string, code: string): string {
  const flat = code.replace(/^\t+/gm, '')
  const tokensOf = (text: string): string =>
    minifySync(fileName, text, { compress: false, mangle: false }).code
  // A line of a template literal could begin with a tab.
  return tokensOf(flat) === tokensOf(code) ? flat : code
}

/** Keeps the installation small. A CommonJS entry point needs the long form, from which Node.js detects its exports. */
function withShortExports(code: string): string {
  const getter =
    /^Object\.defineProperty\(exports, ("\w+"), \{\s+enumerable: true,\s+get: function\(\) \{\s+return ([\w$]+);\s+\}\s+\}\);$/gm
  const short = code.replace(getter, '__export($1, () => $2);')
  if (short === code) return code
  return `${short}\nfunction __export(name, get) {\nObject.defineProperty(exports, name, { enumerable: true, get });\n}\n`
}

/** Stops Turbopack and webpack from looking for a handler's file in the bundle. Rolldown would strip the comment. */
function withRuntimeImports(code: string): string {
  return code.replaceAll(/await import\(([\w$]+)\)/g, 'await import(/* webpackIgnore: true */ $1)')
}

/** Escapes characters outside Latin-1, because a single one doubles the memory that V8 needs for the file's source. */
function inLatin1(code: string): string {
  return code.replace(/[^\0-\xff]/g, letter => `\\u${letter.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

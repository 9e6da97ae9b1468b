/**
 * Checks the import rules of docs/internals/architecture.md. The checks take source texts, so that tests can also
 * pass them a made-up tree.
 */

import { posix } from 'node:path'
import { importsOf } from './source.ts'

/** The modules of `src`, from the lowest layer to the highest. A module may import from lower layers. */
const LAYERS: readonly (readonly Module[])[] = [
  [{ name: 'base', files: ['errors.ts', 'class-identity.ts', 'check-node.ts', 'package-version.ts'] }],
  [{ name: 'ports' }, { name: 'lib', mayImport: ['ports'] }],
  [{ name: 'model/task' }],
  [{ name: 'model/wire' }],
  [{ name: 'protocols/membership' }],
  [{ name: 'protocols/replication' }, { name: 'protocols/relay' }],
  [{ name: 'protocols/consensus' }],
  [{ name: 'engine/store' }],
  [{ name: 'engine/timers' }, { name: 'engine/events' }, { name: 'engine/limits' }],
  [{ name: 'engine/dispatch' }],
  [{ name: 'engine/runs' }],
  [{ name: 'engine/requests' }],
  [{ name: 'engine/mesh/peers' }],
  [{ name: 'engine/mesh/ranges' }, { name: 'engine/client' }],
  [{ name: 'engine/alerts' }],
  [{ name: 'engine/mesh' }],
  [{ name: 'engine' }],
  [{ name: 'adapters' }],
  [{ name: 'api/contracts' }],
  [{ name: 'api' }],
  [
    { name: 'http' },
    { name: 'integrations/outbox' },
    { name: 'integrations/guard', mayImport: ['integrations/outbox'] },
    { name: 'integrations/frameworks' },
    { name: 'cli', mayImport: ['http'] },
  ],
  [{ name: 'index', files: ['index.ts'] }],
]

/** The only import that may point to a higher layer. threads.test.ts checks that it stays lazy. */
const SERVER_IMPORT = { from: 'src/api/load-http.ts', to: 'src/http/serve.ts' }

interface Module {
  /** The module's folder in `src`. A file belongs to the first module in `LAYERS` that contains it. */
  readonly name: string
  /** The module's files, if it consists of top-level files instead of a folder. */
  readonly files?: readonly string[]
  /** The modules in the same layer that this module may import. */
  readonly mayImport?: readonly string[]
}

interface Place {
  readonly module: Module
  readonly layer: number
}

/** Returns one message per violation. The keys of `sources` are paths relative to the repository root. */
export function importViolations(
  sources: ReadonlyMap<string, string>,
  dependencies: readonly string[],
): string[] {
  const violations: string[] = []
  const edges = new Map<string, string[]>()
  const importers = new Map<string, string[]>(dependencies.map(name => [name, []]))

  for (const [path, source] of sources) {
    const place = placeOf(path)
    if (place === undefined) violations.push(`${path} belongs to no module`)
    const targets: string[] = []
    edges.set(path, targets)
    for (const specifier of new Set(importsOf(source).map(({ specifier }) => specifier))) {
      if (specifier.startsWith('node:')) continue
      if (specifier.startsWith('.')) {
        const target = posix.join(posix.dirname(path), specifier)
        targets.push(target)
        if (!sources.has(target)) {
          violations.push(
            `${path} imports ${target}, which is ${inSrc(target) ? 'not there' : 'outside of src'}`,
          )
        } else if (path !== SERVER_IMPORT.from || target !== SERVER_IMPORT.to) {
          const why = place && wrongWay(place, placeOf(target))
          if (why !== undefined) violations.push(`${path} imports ${target}: ${why}`)
        }
      } else {
        const name = packageOf(specifier)
        const by = importers.get(name)
        if (by?.includes(path)) continue
        if (by !== undefined) by.push(path)
        else violations.push(`${path} imports ${specifier}, which is not in the dependencies`)
      }
    }
  }

  for (const [name, paths] of importers) {
    if (paths.length === 0)
      violations.push(`the dependency ${name} is not imported: remove it from package.json`)
    if (paths.length > 1)
      violations.push(`the dependency ${name} is imported in more than one file: ${paths.join(', ')}`)
  }
  for (const cycle of cyclesOf(edges)) violations.push(`an import cycle: ${cycle.join(' -> ')}`)
  return violations
}

/**
 * Returns the import violations of the test kit (`testing/`). The kit and the sim/ files that it uses ship in the
 * package, so they may import only each other, src and Node.js built-ins. Neither src nor sim may import the kit.
 */
export function kitViolations(sources: ReadonlyMap<string, string>): string[] {
  const violations: string[] = []
  const edges = new Map<string, string[]>()
  const waiting = [...sources.keys()].filter(path => path.startsWith('testing/'))
  for (let path = waiting.shift(); path !== undefined; path = waiting.shift()) {
    if (edges.has(path)) continue
    const targets: string[] = []
    edges.set(path, targets)
    for (const specifier of new Set(importsOf(sources.get(path) ?? '').map(each => each.specifier))) {
      if (specifier.startsWith('node:')) continue
      const target = posix.join(posix.dirname(path), specifier)
      if (!specifier.startsWith('.')) violations.push(`${path} imports ${specifier}: users may not have it`)
      else if (!sources.has(target)) violations.push(`${path} imports ${target}, which is not packed`)
      else if (target.startsWith('testing/')) targets.push(target)
      else if (!inSrc(target)) waiting.push(target)
    }
  }
  for (const [path, source] of sources) {
    if (path.startsWith('testing/')) continue
    for (const { specifier } of importsOf(source)) {
      const target = posix.join(posix.dirname(path), specifier)
      if (target.startsWith('testing/')) violations.push(`${path} imports ${target}: nobody imports testing`)
    }
  }
  for (const cycle of cyclesOf(edges)) violations.push(`an import cycle: ${cycle.join(' -> ')}`)
  return violations
}

/** Returns the import cycles among `sources`. Type imports and lazy imports count. */
export function importCycles(sources: ReadonlyMap<string, string>): string[] {
  const edges = new Map<string, string[]>()
  for (const [path, source] of sources) {
    const relative = importsOf(source).filter(({ specifier }) => specifier.startsWith('.'))
    edges.set(
      path,
      relative.map(({ specifier }) => posix.join(posix.dirname(path), specifier)),
    )
  }
  return cyclesOf(edges).map(cycle => cycle.join(' -> '))
}

function inSrc(path: string): boolean {
  return path.startsWith('src/')
}

function wrongWay(from: Place, to: Place | undefined): string | undefined {
  if (to === undefined || to.module === from.module || to.layer < from.layer) return undefined
  if (to.module.name === 'index') return 'no file in src may import index.ts'
  if (to.layer > from.layer) return `${from.module.name} is in a lower layer than ${to.module.name}`
  if (from.module.mayImport?.includes(to.module.name)) return undefined
  return `${from.module.name} and ${to.module.name} are in the same layer`
}

function placeOf(path: string): Place | undefined {
  for (const [layer, modules] of LAYERS.entries()) {
    const module = modules.find(
      ({ name, files }) => files?.some(file => path === `src/${file}`) ?? path.startsWith(`src/${name}/`),
    )
    if (module !== undefined) return { module, layer }
  }
  return undefined
}

function packageOf(specifier: string): string {
  return specifier
    .split('/')
    .slice(0, specifier.startsWith('@') ? 2 : 1)
    .join('/')
}

/** Returns one cycle for each back edge of a depth-first search. */
function cyclesOf(edges: ReadonlyMap<string, readonly string[]>): string[][] {
  const cycles: string[][] = []
  const done = new Set<string>()
  const path: string[] = []
  const visit = (file: string) => {
    const open = path.indexOf(file)
    if (open !== -1) {
      cycles.push([...path.slice(open), file])
      return
    }
    if (done.has(file)) return
    path.push(file)
    for (const target of edges.get(file) ?? []) visit(target)
    path.pop()
    done.add(file)
  }
  for (const file of edges.keys()) visit(file)
  return cycles
}

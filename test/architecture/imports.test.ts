import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { importCycles, importViolations, kitViolations } from './imports.ts'
import { filesUnder, ROOT } from './source.ts'

const sourcesUnder = (...folders: string[]) =>
  new Map(
    folders
      .flatMap(folder => [
        ...filesUnder(folder),
        ...filesUnder(folder, '.cjs'),
        ...filesUnder(folder, '.json'),
      ])
      .map(path => [path, readFileSync(join(ROOT, path), 'utf8')] as const),
  )

test('imports in src go one way, without cycles, and each dependency is imported in one file', () => {
  const sources = sourcesUnder('src')
  const [forUsers = ''] = readFileSync(join(ROOT, 'docs/internals/dependencies.md'), 'utf8').split(
    '## For development',
  )
  const names = [...forUsers.matchAll(/^\| (`[^|]+`) \|/gm)].flatMap(
    ([, cell = '']) => cell.match(/[^`, ]+/g) ?? [],
  )
  expect(names).toEqual(expect.arrayContaining(['classic-level', '@hono/node-server', 'pg']))
  expect(sources.size).toBeGreaterThan(10)
  expect(importViolations(sources, names)).toEqual([])
})

test('accepts imports from lower layers, the same module and allowed sibling modules', () => {
  const violations = check({
    'src/errors.ts': '',
    'src/ports/clock.ts': '',
    'src/lib/backoff.ts': "import type { Clock } from '../ports/clock.ts'\nimport 'node:util'",
    'src/engine/timers/wheel.ts': "import '../../lib/backoff.ts'",
    'src/http/routes.ts': "import '../engine/timers/wheel.ts'",
    'src/cli/main.ts': "import '../http/routes.ts'",
    'src/api/front.ts': "import './link.ts'",
    'src/api/link.ts': "import '../errors.ts'",
    'src/index.ts': "export * from './api/front.ts'",
  })
  expect(violations).toEqual([])
})

test('rejects an import from a higher layer', () => {
  const violations = check({
    'src/engine/store/a.ts': "import type { B } from '../b.ts'",
    'src/engine/b.ts': '',
  })
  expect(violations).toEqual([
    'src/engine/store/a.ts imports src/engine/b.ts: engine/store is in a lower layer than engine',
  ])
})

test('rejects every import from api to http except the one that loads the server', () => {
  const violations = check({
    'src/api/load-http.ts': "import('../http/serve.ts')\nimport type { Route } from '../http/route.ts'",
    'src/api/node.ts': "import('../http/serve.ts')",
    'src/http/serve.ts': '',
    'src/http/route.ts': '',
  })
  expect(violations).toEqual([
    'src/api/load-http.ts imports src/http/route.ts: api is in a lower layer than http',
    'src/api/node.ts imports src/http/serve.ts: api is in a lower layer than http',
  ])
})

test('rejects an import within a layer unless the rules allow it', () => {
  const violations = check({
    'src/engine/timers/a.ts': "import '../events/b.ts'",
    'src/engine/events/b.ts': '',
  })
  expect(violations).toEqual([
    'src/engine/timers/a.ts imports src/engine/events/b.ts: engine/timers and engine/events are in the same layer',
  ])
})

test('rejects an import of index.ts', () => {
  const violations = check({ 'src/cli/main.ts': "import '../index.ts'", 'src/index.ts': '' })
  expect(violations).toEqual(['src/cli/main.ts imports src/index.ts: no file in src may import index.ts'])
})

test('rejects imports of sim, tests and missing files, and files outside any module', () => {
  const violations = check({
    'src/lib/task.ts': "import '../../sim/main.ts'\nimport '../../test/support/x.ts'\nimport './gone.ts'",
    'src/utils.ts': '',
    'src/misc/a.ts': '',
  })
  expect(violations).toEqual([
    'src/lib/task.ts imports sim/main.ts, which is outside of src',
    'src/lib/task.ts imports test/support/x.ts, which is outside of src',
    'src/lib/task.ts imports src/lib/gone.ts, which is not there',
    'src/utils.ts belongs to no module',
    'src/misc/a.ts belongs to no module',
  ])
})

test('rejects a dependency that is undeclared, unused or imported in two files', () => {
  const violations = check(
    {
      'src/adapters/a.ts': "import 'once'\nimport 'once/part'\nimport '@two/twice/part.js'\nimport 'unknown'",
      'src/adapters/b.ts': "await import('@two/twice')",
    },
    ['once', '@two/twice', 'unused'],
  )
  expect(violations).toEqual([
    'src/adapters/a.ts imports unknown, which is not in the dependencies',
    'the dependency @two/twice is imported in more than one file: src/adapters/a.ts, src/adapters/b.ts',
    'the dependency unused is not imported: remove it from package.json',
  ])
})

test('rejects import cycles, including type imports and self-imports', () => {
  const violations = check({
    'src/lib/a.ts': "import './b.ts'",
    'src/lib/b.ts': "import type { C } from './c.ts'",
    'src/lib/c.ts': "export { a } from './a.ts'",
    'src/lib/self.ts': "import './self.ts'",
  })
  expect(violations).toEqual([
    'an import cycle: src/lib/a.ts -> src/lib/b.ts -> src/lib/c.ts -> src/lib/a.ts',
    'an import cycle: src/lib/self.ts -> src/lib/self.ts',
  ])
})

test('sim has no import cycles', () => {
  const sources = sourcesUnder('sim')
  expect(sources.size).toBeGreaterThan(10)
  expect(importCycles(sources)).toEqual([])
})

test('finds a cycle in sim that a type import closes', () => {
  const sources = new Map([
    ['sim/world.ts', "import './faults/crash.ts'\nimport '../src/errors.ts'"],
    ['sim/faults/crash.ts', "import type { World } from '../world.ts'"],
  ])
  expect(importCycles(sources)).toEqual(['sim/world.ts -> sim/faults/crash.ts -> sim/world.ts'])
})

function check(sources: Record<string, string>, dependencies: string[] = []): string[] {
  return importViolations(new Map(Object.entries(sources)), dependencies)
}

test('the test kit imports only packaged files, and neither src nor sim imports it', () => {
  const sources = sourcesUnder('src', 'sim', 'testing')
  expect([...sources.keys()].some(path => path.startsWith('testing/'))).toBe(true)
  expect(kitViolations(sources)).toEqual([])
})

test("detects violations of the test kit's import rules", () => {
  const violations = kitViolations(
    new Map([
      [
        'testing/index.ts',
        "import './a.ts'\nimport '../src/errors.ts'\nimport 'vitest'\nimport 'node:timers'",
      ],
      ['testing/a.ts', "import './index.ts'\nimport '../sim/clock.ts'\nimport '../test/support/x.ts'"],
      ['sim/clock.ts', "import 'fast-check'\nimport '../testing/a.ts'\nimport '../src/index.ts'"],
      ['sim/unreached.ts', "import 'fast-check'"],
      ['src/errors.ts', ''],
      ['src/index.ts', ''],
    ]),
  )
  expect(violations).toEqual([
    'testing/index.ts imports vitest: users may not have it',
    'testing/a.ts imports test/support/x.ts, which is not packed',
    'sim/clock.ts imports fast-check: users may not have it',
    'sim/clock.ts imports testing/a.ts: nobody imports testing',
    'an import cycle: testing/index.ts -> testing/a.ts -> testing/index.ts',
  ])
})

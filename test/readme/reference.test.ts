/** The pages of docs are a reference: what the code has, they have. */

import { expect, test } from 'vitest'
import { roleTable } from '../../scripts/role-table.ts'
import { ROUTES } from '../../src/http/routes.ts'
import { PAGES, textOf } from './pages.ts'

/** What stands in backquotes in the first column of a page's tables. */
function listed(page: string): string[] {
  return textOf(page)
    .split('\n')
    .filter(line => line.startsWith('| `'))
    .flatMap(line =>
      [...(line.split(' | ')[0] as string).matchAll(/`([^`]+)`/g)].map(([, name = '']) => name),
    )
}

/** The names of an interface's members, by the layout of the source: two spaces before each. */
function membersOf(path: string, name: string): string[] {
  const body =
    new RegExp(`^export interface ${name}\\b.*?\\{\\n(.*?)^\\}`, 'ms').exec(textOf(path))?.[1] ?? ''
  return [
    ...new Set([...body.matchAll(/^ {2}(?:readonly )?(\w+)\??[:(<]/gm)].map(([, member = '']) => member)),
  ]
}

test('each error code has its line, and nothing else has', () => {
  const codes = [...textOf('src/errors.ts').matchAll(/^ {2}\| '([A-Z_]+)'/gm)].map(([, code]) => code)
  expect(codes.length).toBeGreaterThan(20)
  expect(
    listed('docs/errors.md')
      .filter(name => /^[A-Z_]+$/.test(name))
      .sort(),
  ).toEqual(codes.sort())
})

test('each dependency has its reason', () => {
  const { dependencies, devDependencies } = JSON.parse(textOf('package.json')) as Record<string, object>
  expect(listed('docs/dependencies.md').sort()).toEqual(
    Object.keys({ ...dependencies, ...devDependencies }).sort(),
  )
})

test('each route of the HTTP API has its line', () => {
  const routes = listed('docs/http.md').map(route => route.replace(/\?.*/, ''))
  expect(routes).toEqual(ROUTES.map(({ method, path }) => `${method} ${path}`))
})

test('the role table matches the routes (`node scripts/role-table.ts` updates it)', () => {
  expect(textOf('docs/http.md')).toContain(roleTable())
})

test.each([
  ['src/api/options.ts', 'CreateNodeOptions', /^docs\/(?:tasks|mesh)\.md$/],
  ['src/api/options.ts', 'MeshOptions', /^docs\/mesh\.md$/],
  ['src/task/options/options.ts', 'TaskOptions', /^docs\/(?:tasks|schedules|errors)\.md$/],
  ['src/task/options/options.ts', 'RetryOptions', /^docs\/errors\.md$/],
  ['src/api/handlers/handler-types.ts', 'Run', /^docs\/tasks\.md$/],
  ['testing/types.ts', 'TestMeshOptions', /^docs\/testing\.md$/],
  ['testing/types.ts', 'TestMesh', /^docs\/testing\.md$/],
])('all of %s, %s, is in a table', (path, name, pages) => {
  const members = membersOf(path, name)
  expect(members.length).toBeGreaterThan(3)
  const names = PAGES.filter(page => pages.test(page)).flatMap(listed)
  const isListed = (member: string) => names.some(each => new RegExp(`^(?:\\w+\\.)?${member}\\b`).test(each))
  expect(members.filter(member => !isListed(member))).toEqual([])
})

test('each call of a node, and each event, is in a page', () => {
  const text = PAGES.map(textOf).join('\n')
  const calls = [
    ...membersOf('src/api/types.ts', 'Node'),
    ...membersOf('src/http/common-calls.ts', 'CommonCalls'),
  ]
  expect(calls).toEqual(expect.arrayContaining(['schedule', 'explain']))
  expect(calls.filter(call => !new RegExp(`\\b(?:node\\.)?${call}\\b`).test(text))).toEqual([])
  const events = [...textOf('src/wire/calls.ts').matchAll(/readonly type: '([\w-]+)'/g)].map(
    ([, type = '']) => type,
  )
  expect(events).toContain('missed')
  const names = listed('docs/history.md')
  expect(events.filter(event => !names.includes(event))).toEqual([])
})

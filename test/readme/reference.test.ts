/** Checks that the reference covers the source. `npm run docs:generate` updates the generated pages. */

import { expect, test } from 'vitest'
import { cliPages } from '../../site/reference/cli.ts'
import { errorsPage } from '../../site/reference/errors.ts'
import { httpPage } from '../../site/reference/http.ts'
import { metricsPage } from '../../site/reference/metrics.ts'
import { COMMANDS } from '../../src/cli/specs/commands.ts'
import { ROUTES } from '../../src/http/routes.ts'
import { textOf } from './pages.ts'

const reference = (page: string): string => textOf(`docs/reference/${page}`)
const matches = (text: string, pattern: RegExp): string[] =>
  [...text.matchAll(pattern)].map(([, name = '']) => name)

/** The third-level headings, without formatting. */
function headings(markdown: string): string[] {
  return matches(markdown, /^### (.+)/gm).map(heading => heading.replaceAll('`', ''))
}

/** Returns the code spans in the first column of a page's tables. */
function listed(page: string): string[] {
  return textOf(page)
    .split('\n')
    .filter(line => line.startsWith('| `'))
    .flatMap(line =>
      [...(line.split(' | ')[0] as string).matchAll(/`([^`]+)`/g)].map(([, name = '']) => name),
    )
}

// The event page needs the site's dependencies, so `node scripts/docs.mjs check` compares it.
test('the generated pages are up to date (run `npm run docs:generate`)', async () => {
  const pages = {
    ...cliPages(),
    'errors.md': errorsPage(),
    'http.md': httpPage(),
    'metrics.md': await metricsPage(),
  }
  for (const [page, text] of Object.entries(pages)) expect(reference(page), page).toBe(text)
})

test('the error reference has exactly the error codes', () => {
  const codes = matches(textOf('src/errors.ts'), /^ {2}\| '([A-Z_]+)'/gm)
  expect(codes.length).toBeGreaterThan(20)
  expect(headings(reference('errors.md').replace(/## Mesh warnings.*/s, ''))).toEqual(codes)
})

test('each dependency has a documented reason', () => {
  const names = ['package.json', 'site/package.json'].flatMap(path => {
    const { dependencies, devDependencies } = JSON.parse(textOf(path)) as Record<string, object>
    return Object.keys({ ...dependencies, ...devDependencies })
  })
  expect(listed('docs/internals/dependencies.md').sort()).toEqual(names.sort())
})

test('each HTTP route has a section and appears under its role', () => {
  const page = reference('http.md')
  expect(headings(page).filter(heading => heading.includes('/'))).toEqual(ROUTES.map(({ at }) => at))
  for (const { at, role } of ROUTES)
    expect(page.split('\n').find(line => line.startsWith(`| \`${role}\``))).toContain(`\`${at}\``)
})

test('each command has a section', () => {
  const text = Object.keys(cliPages()).map(reference).join('\n')
  expect(matches(text, /^## carillon (.+)/gm).sort()).toEqual(COMMANDS.map(({ name }) => name).sort())
})

test('each metric has a section', () => {
  const source =
    textOf('src/engine/metrics.ts') +
    textOf('src/engine/node-metrics.ts') +
    textOf('src/engine/queue-metrics.ts') +
    textOf('src/adapters/monitoring/monitor.ts')
  expect(headings(reference('metrics.md')).sort()).toEqual(
    matches(source, /'((?:carillon|process)_\w+)'/g).sort(),
  )
})

test('the API page names the file that declares each type', () => {
  const rows = [...reference('api.md').matchAll(/^\| `(\w+)` \|.*\| `(.+)` \|$/gm)]
  expect(rows.length).toBeGreaterThan(5)
  for (const [, name, file] of rows)
    expect(matches(textOf(`src/${file}.ts`), /^export interface (\w+)/gm)).toContain(name)
})

test('each event has a section', () => {
  const events = matches(
    textOf('src/model/wire/engine-event.ts') + textOf('src/model/wire/events.ts'),
    /readonly type: '([\w-]+)'/g,
  )
  expect(events).toContain('missed')
  expect(headings(reference('events.md')).sort()).toEqual(events.sort())
})

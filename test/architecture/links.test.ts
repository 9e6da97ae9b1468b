import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { contentsOf, pagesOf } from '../../site/contents.ts'
import { MANUAL, PAGES, textOf } from '../readme/pages.ts'
import { anchorsOf, type Files, linkViolations } from './links.ts'
import { filesUnder, ROOT } from './source.ts'

const files: Files = { exists: path => existsSync(join(ROOT, path)), read: textOf }

test('every link in the README and docs points to an existing file and heading', () => {
  expect(PAGES.flatMap(page => linkViolations(page, files))).toEqual([])
})

test('the README links to the table of contents and the contributor guide', () => {
  expect(textOf('README.md')).toContain('](docs/README.md')
  expect(textOf('README.md')).toContain('](CONTRIBUTING.md')
})

test('the table of contents lists every page exactly once', () => {
  const listed = ['README.md', ...pagesOf(contentsOf(page => textOf(`docs/${page}`)))]
  expect(listed.map(page => `docs/${page}`).sort()).toEqual(MANUAL)
})

test('pages in the package link only to files in the package', () => {
  const { files: patterns } = JSON.parse(textOf('package.json')) as { files: string[] }
  const matches = (path: string): boolean => patterns.some(pattern => `${path}/`.startsWith(`${pattern}/`))
  const isPacked = (path: string): boolean => matches(path) && !matches(`!${path}`)
  expect(['docs/README.md', 'docs/internals/README.md', 'src'].filter(isPacked)).toEqual(['docs/README.md'])
  const packed: Files = { exists: path => isPacked(path) && files.exists(path), read: textOf }
  expect(MANUAL.filter(isPacked).flatMap(page => linkViolations(page, packed))).toEqual([])
})

test('each page that the code names exists', () => {
  const folders = [
    'src',
    'sim',
    'testing',
    'test',
    'benchmarks',
    'examples',
    'scripts',
    'dashboard',
    'templates',
  ]
  const named = folders
    .flatMap(folder => ['.ts', '.tsx'].flatMap(ending => filesUnder(folder, ending)))
    .filter(path => path !== 'test/architecture/links.test.ts')
    .flatMap(path => [...textOf(path).matchAll(/\bdocs\/[\w/-]+\.md\b/g)].map(([page]) => ({ path, page })))
  expect(named.length).toBeGreaterThan(5)
  expect(named.filter(({ page }) => !files.exists(page))).toEqual([])
})

test('the link checker detects missing files and headings', () => {
  const pages: Record<string, string> = {
    'README.md':
      '# A\n[a](docs/b.md#the-b--c) [b](docs/b.md#c) [c](docs/c.md) [d](#a) [e](https://a.example/b)',
    'docs/b.md':
      '## The `b` & c\n```\n# c\n[no](link.md)\n```\n[a](../README.md#b) `[no](link.md)` [c](../../c.md)',
  }
  const some: Files = { exists: path => path in pages, read: path => pages[path] ?? '' }
  expect(linkViolations('README.md', some)).toEqual([
    'README.md:2 leads to docs/b.md#c: docs/b.md has no such heading',
    'README.md:2 leads to docs/c.md: there is no docs/c.md',
  ])
  expect(linkViolations('docs/b.md', some)).toEqual([
    'docs/b.md:6 leads to ../README.md#b: README.md has no such heading',
    'docs/b.md:6 leads to ../../c.md: there is no ../c.md',
  ])
  expect([...anchorsOf('# A\n## A\n### [Tea](b.md), `c()`: "x_y"')]).toEqual(['a', 'a-1', 'tea-c-x_y'])
})

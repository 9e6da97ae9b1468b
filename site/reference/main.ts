/** Writes the generated pages under docs/reference. With `--check`, writes nothing and fails if a page is outdated. */

import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import { cliPages } from './cli.ts'
import { errorsPage } from './errors.ts'
import { eventsPage } from './events.ts'
import { httpPage } from './http.ts'
import { NOTICE, type Pages } from './markdown.ts'
import { metricsPage } from './metrics.ts'

const folder = join(import.meta.dirname, '../../docs/reference')

const pages: Pages = {
  ...cliPages(),
  'errors.md': errorsPage(),
  'events.md': eventsPage(),
  'http.md': httpPage(),
  'metrics.md': await metricsPage(),
}
const existing: Pages = Object.fromEntries(
  globSync('**/*.md', { cwd: folder, exclude: ['api/**'] })
    .map(path => [path.replaceAll(sep, '/'), readFileSync(join(folder, path), 'utf8')] as const)
    .filter(([, text]) => text.includes(NOTICE)),
)
const outdated = Object.keys({ ...existing, ...pages }).filter(path => existing[path] !== pages[path])

if (!process.argv.includes('--check')) {
  for (const path of outdated) {
    const [file, text] = [join(folder, path), pages[path]]
    mkdirSync(dirname(file), { recursive: true })
    if (text === undefined) rmSync(file)
    else writeFileSync(file, text)
  }
  console.log(`Generated ${Object.keys(pages).length} pages (${outdated.length} changed).`)
} else if (outdated.length > 0) {
  console.error(`Outdated pages in docs/reference: ${outdated.join(', ')}. Run \`npm run docs:generate\`.`)
  process.exitCode = 1
}

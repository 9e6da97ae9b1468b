/**
 * `node scripts/dashboard.ts` builds `dashboard/` into `dist/page/index.html`, a self-contained file with inline styles
 * and script. `npm run build` includes this step.
 */

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { failOnWarning } from './package/layout.ts'

const root = join(import.meta.dirname, '..')
const STYLES = [
  'base',
  'parts',
  'frame',
  'sign',
  'lines',
  'overview',
  'queues',
  'tasks',
  'task',
  'form',
  'runs',
  'mesh',
]
const read = (path: string): string => readFileSync(join(root, path), 'utf8')

/** Carillon reads only the fields of a parsed cron pattern. The iterator of cron-parser would add all of Luxon. */
const WITHOUT_CRON_ITERATOR: Plugin = {
  name: 'without-cron-iterator',
  load(id) {
    if (/node_modules[\\/]luxon[\\/]/.test(id)) return 'module.exports = {}'
    return /cron-parser[\\/]dist[\\/]CronExpression\.js$/.test(id)
      ? 'exports.CronExpression = class { constructor(fields) { this.fields = fields } }'
      : null
  },
}

export async function buildPage(file?: string): Promise<string> {
  return writePage(await bundleScript(), file)
}

export async function bundleScript(): Promise<OutputChunk> {
  const bundle = await rolldown({
    input: join(root, 'dashboard', 'main.tsx'),
    platform: 'browser',
    // Lets the bundler drop the validator's Node.js-only code generation.
    transform: { define: { 'typeof process': '"undefined"' } },
    plugins: [WITHOUT_CRON_ITERATOR],
    // An unresolved Node.js import would leave the dashboard blank.
    onLog: failOnWarning,
  })
  const { output } = await bundle.generate({ format: 'esm', minify: true, codeSplitting: false })
  await bundle.close()
  if (/\bBuffer\.prototype\b/.test(output[0].code))
    throw new Error(
      'The dashboard imports a module that needs Buffer, so the page would stay blank in a browser.',
    )
  return output[0]
}

export function writePage(script: OutputChunk, file = join(root, 'dist', 'page', 'index.html')): string {
  const styles = [
    'node_modules/uplot/dist/uPlot.min.css',
    ...STYLES.map(name => `dashboard/style/${name}.css`),
  ]
  const style = styles.map(read).join('\n')
  const html = read('dashboard/index.html')
    // Replacer functions prevent the expansion of `$&`. End tags are escaped, because they close the element even
    // inside a string.
    .replace('/* style/*.css */', () => style.replaceAll('</style', '<\\/style'))
    .replace('// main.tsx', () => script.code.replaceAll(/<\/(script)/gi, '<\\/$1'))
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, html)
  return file
}

if (import.meta.main) console.log(await buildPage())

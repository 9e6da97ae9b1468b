/**
 * `node scripts/dashboard.ts`: the page that every node serves, from `dashboard/` into `dist/page/index.html`. One file with its style and
 * script, which loads nothing else. `npm run build` makes it as well.
 */

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { rolldown } from 'rolldown'
import { cronFieldsOnly } from './cron-parser-plugin.ts'

const root = join(import.meta.dirname, '..')
const STYLES = [
  'base',
  'parts',
  'frame',
  'sign',
  'lines',
  'overview',
  'tasks',
  'task',
  'form',
  'runs',
  'mesh',
]
const read = (path: string): string => readFileSync(join(root, path), 'utf8')

export async function buildPage(file = join(root, 'dist', 'page', 'index.html')): Promise<string> {
  const bundle = await rolldown({
    input: join(root, 'dashboard', 'main.tsx'),
    platform: 'browser',
    plugins: [cronFieldsOnly()],
    // No Node: the part of a checker that makes programs of texts is left out.
    transform: { define: { 'typeof process': '"undefined"' } },
    onLog(_, { code, message }) {
      // Else the page would ask for a module of Node, and stay empty.
      throw new Error(`the page can't be built: ${code} ${message}`)
    },
  })
  const { output } = await bundle.generate({ format: 'esm', minify: true, codeSplitting: false })
  await bundle.close()
  const styles = [
    'node_modules/uplot/dist/uPlot.min.css',
    ...STYLES.map(name => `dashboard/style/${name}.css`),
  ]
  const style = styles.map(read).join('\n')
  const html = read('dashboard/index.html')
    // Functions, as a text would have its `$&` replaced. An element ends with its end tag, wherever that stands.
    .replace('/* style/*.css */', () => style.replaceAll('</style', '<\\/style'))
    .replace('// main.tsx', () => output[0].code.replaceAll(/<\/(script)/gi, '<\\/$1'))
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, html)
  return file
}

if (import.meta.main) console.log(await buildPage())

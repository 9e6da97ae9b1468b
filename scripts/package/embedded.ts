/**
 * Builds `dist/embedded.cjs`, from which a bundled application starts Carillon's threads. A thread cannot load code from
 * the application's bundle without running the application again, so the file also contains the database drivers.
 */

import { readFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { brotliCompressSync } from 'node:zlib'
import { type OutputChunk, type Plugin, rolldown } from 'rolldown'
import { createLoader } from './embedded-loader.ts'
import { failOnWarning, packageOf, root, SHORT_LOCAL_NAMES, THREADS, writeToDist } from './layout.ts'
import { importAsRequire, replaceModule } from './plugins.ts'

const DRIVERS = /^(?:pg|redis|mongodb|cassandra-driver)$/
/** The packages that a bundled application must install beside its bundle. */
const EXTERNAL = ['classic-level', 'fs-native-extensions', 'node-zookeeper-client']

export async function writeEmbedded(dashboardFile: Promise<string>): Promise<OutputChunk[]> {
  const bundle = await rolldown({
    input: Object.fromEntries(THREADS.map(name => [basename(name), join(root, `${name}.ts`)])),
    platform: 'node',
    external: id => EXTERNAL.includes(packageOf(id)),
    transform: { define: { 'import.meta.url': '__host.baseUrl' } },
    plugins: [
      replaceModule(
        /embedded-files\.ts$/,
        'export const runningFrom = __host.loader\nexport const loadEmbeddedFiles = async () => runningFrom',
      ),
      preferInstalledDrivers(),
      importAsRequire(EXTERNAL),
    ],
    onLog(level, log) {
      // The drivers have optional dependencies, which they load only on request.
      if (log.code !== 'UNRESOLVED_IMPORT' || !log.id?.includes('node_modules')) failOnWarning(level, log)
    },
  })
  const { output } = await bundle.generate({
    format: 'cjs',
    strict: true,
    comments: false,
    // Nobody can open these chunks to look up a line number, so their whitespace only takes space.
    minify: { ...SHORT_LOCAL_NAMES, codegen: { removeWhitespace: true } },
  })
  await bundle.close()
  const chunks = output.filter(file => file.type === 'chunk')
  // Only the highest level, which is the default, keeps an installation within its size limit.
  const compress = (text: string): string => brotliCompressSync(text).toString('base64')
  const files = {
    ...Object.fromEntries(chunks.map(({ fileName, code }) => [`./${fileName}`, compress(code)])),
    dashboard: compress(readFileSync(await dashboardFile, 'utf8')),
  }
  const source = createLoader.toString()
  writeToDist(
    'embedded.cjs',
    `/*! Contains third-party code. Its licences are in dist/licences.txt of the carillon package. */\nexports.files = (${source})(${JSON.stringify(files, null, 1)}, ${JSON.stringify(source)})\n`,
  )
  return chunks
}

/** Uses a driver that is installed beside the bundle, so that users can choose its version. */
function preferInstalledDrivers(): Plugin {
  const folder = join(root, 'virtual-drivers')
  return {
    name: 'prefer-installed-drivers',
    resolveId: {
      filter: { id: DRIVERS },
      handler: (id, importer) => (importer?.startsWith(join(root, 'src')) ? join(folder, `${id}.cjs`) : null),
    },
    load: {
      filter: { id: /virtual-drivers/ },
      handler(id) {
        const name = JSON.stringify(basename(id, '.cjs'))
        return `module.exports = __host.isInstalled(${name}) ? __host.installed(${name}) : require(${name})`
      },
    },
  }
}

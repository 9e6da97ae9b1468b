/**
 * Bundles the engine and client threads into the folder TEST_THREAD_BUNDLE, for test/support/bundled-threads.ts.
 * From source, the thread of a mesh node loads over 1,000 modules. That takes half of the node's startup CPU time,
 * even with a compile cache.
 */

import { readFileSync, renameSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { build, type Plugin } from 'rolldown'
import { ROOT } from './step.ts'

const folder = process.env.TEST_THREAD_BUNDLE
if (folder === undefined) throw new Error('TEST_THREAD_BUNDLE is not set. Run `npm test -- bundle`.')
const { dependencies, peerDependencies } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))

/** Keeps each module's source URL, so that the threads still start handler workers from source. */
const sourceUrls: Plugin = {
  name: 'source-urls',
  transform: {
    filter: { code: 'import.meta.url', id: /\.ts$/ },
    handler: (code, id) => code.replaceAll('import.meta.url', JSON.stringify(pathToFileURL(id))),
  },
}

// Background steps are already running, and must not see an incomplete bundle.
const partial = `${folder}.partial`
await build({
  input: ['engine', 'client', 'instance'].map(name => join(ROOT, `src/adapters/threads/${name}-thread.ts`)),
  platform: 'node',
  external: Object.keys({ ...dependencies, ...peerDependencies }).map(name => new RegExp(`^${name}(/|$)`)),
  plugins: [sourceUrls],
  output: {
    dir: partial,
    entryFileNames: '[name].mjs',
    chunkFileNames: '[name]-[hash].mjs',
    comments: false,
  },
})
symlinkSync(join(ROOT, 'node_modules'), join(partial, 'node_modules'), 'junction')
renameSync(partial, folder)

/** The rolldown plugins that adapt the source to its place in `dist`, and to users' bundlers and test runners. */

import { posix, relative } from 'node:path'
import type { Plugin } from 'rolldown'
import { placeOf, root } from './layout.ts'
import { TRACING_HINT } from './tracing.ts'

export function replaceModule(id: RegExp, code: string): Plugin {
  return { name: 'replace-module', load: { filter: { id }, handler: () => code } }
}

/** Rewrites Carillon's own modules that contain `marker`. */
function rewriteSource(name: string, marker: string, rewrite: (code: string, id: string) => string): Plugin {
  return { name, transform: { filter: { id: /\.ts$/, code: marker }, handler: rewrite } }
}

function importsOf(names: readonly string[]): RegExp {
  return new RegExp(`(?<!typeof )import\\(('(?:${names.join('|')})')\\)`, 'g')
}

/** Turbopack and webpack tolerate a missing package only inside a try block. */
export function optionalImports(names: readonly string[]): Plugin {
  const load = '(async () => { try { return await $& } catch (error) { throw error } })()'
  return rewriteSource('optional-imports', 'import(', code => code.replace(importsOf(names), load))
}

/** Loads the named packages with `require`, because Jest and embedded programs cannot resolve them with `import()`. */
export function importAsRequire(names: readonly string[]): Plugin {
  // Bundlers tolerate a missing optional package only inside a try block.
  const load =
    'new Promise((resolve, reject) => { try { resolve(require($1)) } catch (error) { reject(error) } })'
  return rewriteSource('import-as-require', 'import(', code => code.replace(importsOf(names), load))
}

/** Jest runs modules in a separate realm, where the errors and promises of Node.js itself fail `instanceof`. */
export function crossRealmChecks(): Plugin {
  const classOf = (name: string): string => `
    const Any${name} = { [Symbol.hasInstance]: value =>
      value instanceof ${name} || Object.prototype.toString.call(value) === '[object ${name}]' }`
  return rewriteSource(
    'cross-realm-checks',
    'instanceof',
    code =>
      code.replace(/instanceof (Error|Promise)\b/g, 'instanceof Any$1') +
      classOf('Error') +
      classOf('Promise'),
  )
}

/** Skips the examples in error messages, which follow a double-quoted path. The source code uses single quotes. */
const OWN_URL = /(?<!", )import\.meta\.url/g

/**
 * Makes `import.meta.url` the module's unbundled path in `dist`, so that relative URLs work from any chunk. Inside an
 * application's bundle, it becomes a path below the bundle's directory, at which no file exists.
 */
export function ownPlaces(format: 'esm' | 'cjs'): Plugin[] {
  const fileUrl = 'process.getBuiltinModule("node:url").pathToFileURL(__filename).href'
  // `import.meta.url` is undefined if a user bundles the ES modules as CommonJS.
  const chunkUrl = format === 'esm' ? `(import.meta.url ?? ${fileUrl})` : fileUrl
  return [
    rewriteSource('own-places', 'import.meta.url', (code, id) => {
      const place = placeOf(relative(root, id)).replace(/\.ts$/, '.js')
      return code
        .replaceAll(".ts', import.meta.url", ".js', import.meta.url")
        .replace(OWN_URL, `__urlInDist("${place}")`)
    }),
    replaceModule(
      /embedded-files\.ts$/,
      `export const runningFrom = undefined
      export const loadEmbeddedFiles = async () => __embeddedModule.files`,
    ),
    {
      name: 'chunk-places',
      renderChunk(source, { fileName }) {
        const up = posix.relative(posix.dirname(fileName), '.') || '.'
        const embedded = `"${up}/embedded.cjs"`
        let code = source
          .replace('createRequire(import.meta.url)', `createRequire(${chunkUrl})`)
          .replace(
            '__embeddedModule',
            format === 'esm' ? `(await import(${embedded})).default` : `require(${embedded})`,
          )
        if (code.includes('__urlInDist'))
          code += `
function __urlInDist(path) {
	const url = ${chunkUrl};
	return new URL((url.split("?")[0].endsWith("/${fileName}") ? "${up}/" : "./.carillon-bundled/dist/") + path, url).href;
}`
        return format === 'esm' && source.includes('__embeddedModule') ? code + TRACING_HINT : code
      },
    },
  ]
}

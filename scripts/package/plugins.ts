/** The rolldown plugins that adapt the source to its place in `dist`, and to users' bundlers and test runners. */

import { posix, relative } from 'node:path'
import type { Plugin } from 'rolldown'
import { placeOf, root, THREADS } from './layout.ts'

export function replaceModule(id: RegExp, code: string): Plugin {
  return { name: 'replace-module', load: { filter: { id }, handler: () => code } }
}

/** Rewrites Carillon's own modules that contain `marker`. */
function rewriteSource(name: string, marker: string, rewrite: (code: string, id: string) => string): Plugin {
  return { name, transform: { filter: { id: /\.ts$/, code: marker }, handler: rewrite } }
}

/** Loads the named packages with `require`, because Jest and embedded programs cannot resolve them with `import()`. */
export function importAsRequire(names: readonly string[]): Plugin {
  const imports = new RegExp(`(?<!typeof )import\\(('(?:${names.join('|')})')\\)`, 'g')
  // Bundlers tolerate a missing optional package only inside a try block.
  const load =
    'new Promise((resolve, reject) => { try { resolve(require($1)) } catch (error) { reject(error) } })'
  return rewriteSource('import-as-require', 'import(', code => code.replace(imports, load))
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
        .replaceAll('import.meta.url', `__urlInDist("${place}")`)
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
        return format === 'esm' && source.includes('__embeddedModule') ? code + tracingHints(up) : code
      },
    },
  ]
}

/**
 * Returns a function that is never called. File tracers, such as that of Next.js, follow `createRequire` and copy these
 * files with their imports. esbuild and rolldown ignore it.
 */
function tracingHints(up: string): string {
  const modules = [...THREADS.map(name => `${up}/${placeOf(name)}.js`), 'fs-native-extensions']
  return `
import __nodeModule from "node:module";
export function __filesToTrace() {
	const require = __nodeModule.createRequire(import.meta.url);
${modules.map(name => `\trequire("${name}");`).join('\n')}
	require("${up}/../../fs-native-extensions/prebuilds/" + process.platform + "-" + process.arch + "/fs-native-extensions.node");
}`
}

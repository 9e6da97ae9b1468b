/** The run-time part of `dist/embedded.cjs`. The build copies the function's source text, so it can use no outer names. */

import type { EmbeddedFiles } from '../../src/adapters/system/embedded-files.ts'

interface Loader extends EmbeddedFiles {
  run(program: string, baseUrl: string): void
}

/**
 * `files` maps names to Brotli data in base64. `ownSource` is this function's original text. A script cannot use
 * `toString()`, because the application's bundler may rewrite the function.
 */
export function createLoader(files: Readonly<Record<string, string>>, ownSource: string): Loader {
  const { brotliDecompressSync } = process.getBuiltinModule('node:zlib')
  const read = (name: string): string =>
    brotliDecompressSync(Buffer.from(files[name] ?? '', 'base64')).toString()
  const json = JSON.stringify
  const loader: Loader = {
    dashboard: () => read('dashboard'),
    script: (program, baseUrl) =>
      `(${ownSource})(\n${json(files)},\n${json(ownSource)}\n).run(${json(program)}, ${json(baseUrl)})`,
    run(program, baseUrl) {
      const installed = process.getBuiltinModule('node:module').createRequire(baseUrl)
      const isInstalled = (name: string): boolean => {
        try {
          return Boolean(installed.resolve(name))
        } catch {
          return false
        }
      }
      const host = { loader, baseUrl, installed, isInstalled }
      const modules = new Map<string, { exports: unknown }>()
      const load = (name: string): unknown => {
        if (name === 'classic-level' && !isInstalled(name))
          throw new Error(
            "A data directory needs the native module classic-level, which cannot be bundled. Run `npm install classic-level@3` beside the bundle, or use a database store. In Next.js, set serverExternalPackages: ['carillon'] instead.",
          )
        if (!Object.hasOwn(files, name)) return installed(name)
        let loaded = modules.get(name)
        if (loaded === undefined) {
          loaded = { exports: {} }
          modules.set(name, loaded)
          const code = `${read(name)}\n//# sourceURL=carillon:${name}`
          new Function('module', 'exports', 'require', '__host', code)(loaded, loaded.exports, load, host)
        }
        return loaded.exports
      }
      load(`./${program}.js`)
    },
  }
  return loader
}

/**
 * File tracers, such as that of Next.js, must find the threads and native addons, but bundlers must not include them.
 * Only bundlers use the `module` condition, for which package.json maps `#traced-files` to an empty file.
 */

import { placeOf, THREADS, writeToDist } from './layout.ts'

/** A function that is never called. File tracers follow `createRequire`. */
export const TRACING_HINT = `
import __nodeModule from "node:module";
export function __filesToTrace() {
	const require = __nodeModule.createRequire(import.meta.url);
	require("#traced-files");
}`

export function writeTracedFiles(): void {
  const specifiers = [
    ...THREADS.map(name => `"./${placeOf(name)}.js"`),
    '"fs-native-extensions"',
    '"../../fs-native-extensions/prebuilds/" + process.platform + "-" + process.arch + "/fs-native-extensions.node"',
  ]
  writeToDist('traced-files.cjs', specifiers.map(each => `require(${each});\n`).join(''))
  writeToDist('empty.cjs', '')
}

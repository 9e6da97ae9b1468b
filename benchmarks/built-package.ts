/** Builds the package and loads it, for benchmarks that run a node in their own process. */

import { pathToFileURL } from 'node:url'
import { packageEntry } from './built.ts'

export const { createNode }: typeof import('../src/index.ts') = await import(
  pathToFileURL(packageEntry()).href
)

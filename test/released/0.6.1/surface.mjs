/** Checks the public names of version 0.6.1. */

import { checkSurface } from '../shared/surface.mjs'

/** Add a name only if CHANGELOG.md gives its upgrade step. */
const REMOVED = []

await checkSurface(
  import.meta.dirname,
  REMOVED.map(name => `${name} is gone`),
)

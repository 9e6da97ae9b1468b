/** Checks the public names of version 0.6.1. */

import { checkSurface } from '../shared/surface.mjs'

await checkSurface(import.meta.dirname)

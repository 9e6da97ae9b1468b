/** Checks the public names of version 0.3.0. */

import { checkSurface } from '../released/shared/surface.mjs'

await checkSurface(import.meta.dirname)

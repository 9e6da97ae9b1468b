/** A hook for `node --import` that resolves `carillon` and `carillon/testing` to the sources in this repository. */

import { registerHooks } from 'node:module'

const OWN: Readonly<Record<string, string>> = {
  carillon: '../../src/index.ts',
  'carillon/testing': '../../testing/index.ts',
}

registerHooks({
  resolve(specifier, context, next) {
    const own = Object.hasOwn(OWN, specifier) ? OWN[specifier] : undefined
    return next(own === undefined ? specifier : new URL(own, import.meta.url).href, context)
  },
})

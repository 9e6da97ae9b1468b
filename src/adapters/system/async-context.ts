/**
 * Calls user code outside of every AsyncLocalStorage context. A handler or listener would otherwise inherit the context
 * of whatever triggered it, such as the request that created the node or the run that has just finished.
 */

import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks'

const createResource = (): AsyncResource => new AsyncResource('Carillon')

/** Without `hasRef()`, `jest --detectOpenHandles` reports a resource that is never garbage-collected as a leak. */
class UnreferencedResource extends AsyncResource {
  hasRef(): boolean {
    return false
  }
}

const root = new UnreferencedResource('Carillon')
// Frameworks load modules lazily, so even this code can execute inside a request. Node.js has no API to leave all
// contexts, so clear the symbol properties in which the resource captured them.
for (const key of Object.getOwnPropertySymbols(root))
  if (/context|store/i.test(key.description ?? '')) Reflect.set(root, key, undefined)

/** Before Node.js 24, AsyncLocalStorage is built on async hooks. */
export const usesAsyncHooks: boolean = '_propagate' in AsyncLocalStorage.prototype

export function inEmptyContext<T>(act: () => T): T {
  // With async hooks, `enterWith()` modifies the current resource, so each call needs its own resource.
  return (usesAsyncHooks ? root.runInAsyncScope(createResource) : root).runInAsyncScope(act)
}

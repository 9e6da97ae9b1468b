/** Replaces the global `Date` with virtual time. Only one test mesh per process can do this at a time. */

import { CarillonError } from '../src/errors.ts'

let isFaked = false

/** Makes `new Date()` and `Date.now()` use `now`. Returns a function that restores the real `Date`. */
export function fakeDate(now: () => number): () => void {
  if (isFaked)
    throw new CarillonError('CONFLICT', 'Another test mesh is already using fakeDate. Close that mesh first.')
  const RealDate = globalThis.Date
  const VirtualDate = new Proxy(RealDate, {
    construct: (target, args, newTarget) =>
      Reflect.construct(target, args.length === 0 ? [now()] : args, newTarget) as object,
    apply: () => new RealDate(now()).toString(),
    get: (target, property) => (property === 'now' ? now : (Reflect.get(target, property) as unknown)),
  })
  globalThis.Date = VirtualDate
  isFaked = true
  let isRestored = false
  return () => {
    if (isRestored) return
    isRestored = true
    isFaked = false
    // Another library may have replaced `Date` in the meantime.
    if (globalThis.Date === VirtualDate) globalThis.Date = RealDate
  }
}

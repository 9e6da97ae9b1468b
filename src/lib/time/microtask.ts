/** Queues microtasks even if a test framework fakes `queueMicrotask`, before or after this module is loaded. */

/** Whether `fn` is the platform's function of that name, and not a fake from Jest, Vitest, Sinon or `node:test`. */
export function isOriginal(fn: { readonly name: string }, name: string): boolean {
  return fn.name === name && !('clock' in fn) && Reflect.get(fn, 'mock') === undefined
}

export const microtask: (callback: () => void) => void = isOriginal(queueMicrotask, 'queueMicrotask')
  ? queueMicrotask
  : callback => void Promise.resolve().then(callback)

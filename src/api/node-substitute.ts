/** Lets `carillon check --app` load an application without starting its node or client. */

type Substitute = (options: { readonly handlers?: object | undefined }) => unknown

/**
 * The global key of the function that creates stub nodes during `carillon check --app`. All copies of the package share
 * it, because the application may bundle its own.
 */
const SUBSTITUTE = Symbol.for('carillon.substitute')
const global = globalThis as { [SUBSTITUTE]?: Substitute }

export function substituteNodes(substitute: Substitute): void {
  global[SUBSTITUTE] = substitute
}

/**
 * Returns the stub that replaces a real node or client while `carillon check --app` loads an application. Returns
 * undefined in normal operation.
 */
export function substituteFor(options: Parameters<Substitute>[0]): unknown {
  return global[SUBSTITUTE]?.(options)
}

/** Lets `carillon check --app` load an application without starting its node or client. */

type Substitute = (options: { readonly handlers?: object | undefined }) => unknown

/** Shared by all copies of the package, because the application may bundle its own. */
const SUBSTITUTE = Symbol.for('carillon.substitute')
const global = globalThis as { [SUBSTITUTE]?: Substitute }

export function substituteNodes(substitute: Substitute): void {
  global[SUBSTITUTE] = substitute
}

/** The object to return instead of a node or client. Undefined outside of a check. */
export function substituteFor(options: Parameters<Substitute>[0]): unknown {
  return global[SUBSTITUTE]?.(options)
}

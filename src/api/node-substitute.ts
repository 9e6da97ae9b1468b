/** Lets `carillon check --app` load an application without starting its node or client. */

type NodeStubFactory = (options: { readonly handlers?: object | undefined }) => unknown

/**
 * The global key of the function that creates stub nodes during `carillon check --app`. All copies of the package share
 * it, because the application may bundle its own.
 */
const STUB_FACTORY_KEY = Symbol.for('carillon.substitute')
const global = globalThis as { [STUB_FACTORY_KEY]?: NodeStubFactory }

export function substituteNodes(substitute: NodeStubFactory): void {
  global[STUB_FACTORY_KEY] = substitute
}

/**
 * Returns the stub that replaces a real node or client while `carillon check --app` loads an application. Returns
 * undefined in normal operation.
 */
export function substituteFor(options: Parameters<NodeStubFactory>[0]): unknown {
  return global[STUB_FACTORY_KEY]?.(options)
}

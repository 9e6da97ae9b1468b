import type { CreateNodeOptions } from '../../src/index.ts'

/** Selects memory unless the options name a location. Tests must not share the default data directory. */
export function inMemoryByDefault<T extends Pick<CreateNodeOptions<object>, 'dataDir' | 'store'>>(
  options: T,
): T {
  return options.dataDir === undefined && options.store === undefined
    ? { ...options, store: 'memory' }
    : options
}

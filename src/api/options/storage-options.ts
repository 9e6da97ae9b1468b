/** Decides where a node stores its tasks: in a data directory, in a database or in memory. */

import { DATABASE_KINDS, databaseKindOf } from '../../adapters/stores/databases/kinds.ts'
import { DEFAULT_DATA_DIR } from '../../adapters/stores/slots.ts'
import { CarillonError, isCarillonError } from '../../errors.ts'
import type { Handlers } from '../types.ts'
import type { CreateNodeOptions } from './options.ts'

type StorageOptions = Pick<CreateNodeOptions<Handlers>, 'dataDir' | 'store'>

export const MEMORY = 'memory'

const SUPPORTED_DATABASES_TEXT = DATABASE_KINDS.map(({ name, schemes }) => `${name} (${schemes[0]}://)`).join(
  ', ',
)
const EXPECTED_URL_TEXT = `a database URL like 'postgres://user@host:5432/name'. Supported databases: ${SUPPORTED_DATABASES_TEXT}`
const UNDEFINED_TEXT =
  'undefined. If the value comes from an environment variable, check that the variable is set'

/** Returns the node's data directory or its database URL. A node in memory has neither. Throws INVALID. */
export function storageOf(options: StorageOptions): Required<StorageOptions> {
  const { dataDir, store } = options
  if (store === undefined) {
    if (dataDir !== undefined) return { dataDir, store }
    // An explicit undefined is probably an unset variable. The default directory would not have the node's tasks.
    if (Object.hasOwn(options, 'store')) checkedDatabaseUrl(store)
    if (Object.hasOwn(options, 'dataDir'))
      throw new CarillonError(
        'INVALID',
        `dataDir is ${UNDEFINED_TEXT}. Expected a path. Omit the option to use ${DEFAULT_DATA_DIR}, or set store: '${MEMORY}'.`,
        { field: 'dataDir' },
      )
    return { dataDir: DEFAULT_DATA_DIR, store }
  }
  const isMemory = typeof store === 'string' && store.trim() === MEMORY
  const url = isMemory ? undefined : checkedDatabaseUrl(store, `'${MEMORY}' or ${EXPECTED_URL_TEXT}`)
  if (dataDir !== undefined)
    throw invalidStoreError(
      'set together with dataDir. A node stores its tasks in one place, so remove one of the two options',
    )
  return { dataDir, store: url }
}

/** Throws INVALID. The error shows only the URL's scheme, because the URL may contain a password. */
export function checkedDatabaseUrl(store: unknown, expected = EXPECTED_URL_TEXT): string {
  if (store === undefined) throw invalidStoreError(`${UNDEFINED_TEXT}. Expected ${expected}`)
  if (typeof store !== 'string') throw invalidStoreError(`of type ${typeof store}. Expected ${expected}`)
  const url = store.trim()
  const [, scheme] = /^([a-z][a-z\d+.-]*):\/\//i.exec(url) ?? []
  if (scheme === undefined)
    throw invalidStoreError(`not a URL (the value is not shown). Expected ${expected}`)
  if (databaseKindOf(url) === undefined)
    throw invalidStoreError(`a URL with the unsupported scheme ${scheme}. Expected ${expected}`)
  return url
}

function invalidStoreError(what: string): CarillonError {
  return new CarillonError('INVALID', `store is ${what}.`, { field: 'store' })
}

/** Adds the storage options to an error about the default directory, because the caller did not choose that directory. */
export function withStorageAdvice(error: unknown, { dataDir, store }: StorageOptions): unknown {
  const isDefault = dataDir === undefined && store === undefined
  if (!isDefault || !isCarillonError(error)) return error
  if (error.code !== 'STORE_LOCKED' && error.code !== 'STORE_FAILED') return error
  const advice = `A node without dataDir or store uses ${DEFAULT_DATA_DIR}. Set dataDir to another directory, or set store to a database URL. For tasks that may be lost on exit, set store: '${MEMORY}'.`
  return new CarillonError(error.code, `${error.message.replace(/\.?$/, '.')} ${advice}`, { cause: error })
}

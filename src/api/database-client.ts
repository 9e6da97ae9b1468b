/** Validates the options of `createClient({ store })`, and starts the client's thread. */

import { DATABASE } from '../adapters/network/addresses.ts'
import { CarillonError } from '../errors.ts'
import type { Log } from './events/warnings.ts'
import { withEnvironment } from './options/environment.ts'
import { meshSettings } from './options/mesh-options.ts'
import { checkedStorePassword, encryptionKeys } from './options/node-options.ts'
import type { CreateClientOptions } from './options/options.ts'
import { checkedDatabaseUrl } from './options/storage-options.ts'
import { startThread } from './thread.ts'
import type { Handlers } from './types.ts'

export function startDatabaseClient(
  options: CreateClientOptions<Handlers>,
  waitMs: number,
  log: Log | undefined,
): ReturnType<typeof startThread> {
  const { join, encryption, signal } = options
  if (join !== undefined)
    throw new CarillonError(
      'INVALID',
      'A client needs either store or join. Remove one of the two options.',
      {
        field: 'join',
      },
    )
  const store = checkedDatabaseUrl(options.store)
  const storePassword = checkedStorePassword(options)
  const mesh = meshSettings({ store, listen: DATABASE, mesh: { name: options.mesh?.name } })
  const data = {
    store,
    hasStorePassword: storePassword !== undefined,
    keys: encryptionKeys(withEnvironment({ encryption }, process.env)),
    mesh: mesh && { ...mesh, schedulers: 0 },
    waitMs,
    defers: options.defer,
    // The nodes decide whether the server's durability settings are acceptable.
    durability: 'interval' as const,
    dataDir: undefined,
    slots: undefined,
    repair: false,
    past: {},
  }
  return startThread('instance-thread', port => ({ port, ...data }), { signal, log, storePassword })
}

/** Makes the real adapters use the simulated database. */

import { CheapRuns } from '../../src/adapters/instance/cheap-runs.ts'
import {
  type InstanceData,
  type OpenedInstance,
  openInstance,
} from '../../src/adapters/instance/open-instance.ts'
import type { Database } from '../../src/adapters/stores/databases/database-store.ts'
import { DATABASE_KINDS } from '../../src/adapters/stores/databases/kinds.ts'
import { MemoryStore } from '../../src/adapters/stores/memory-store.ts'
import { meshSettings } from '../../src/api/options/mesh-options.ts'
import { DEFAULT_OPTIONS } from '../../src/engine/config.ts'
import { openEntries } from './database-entries.ts'
import type { Connection, DatabaseServer } from './database-server.ts'
import { SimulatedSlots } from './database-slots.ts'
import type { Replacements } from './replacements.ts'

/** The host in a URL with this scheme names the process that connects. */
const SCHEME = 'simulated'
/** The cost of an engine's start grows with the number of ranges. */
const RANGES = 4

export function installBackend(replacements: Replacements, server: DatabaseServer): void {
  const connect = (url: string) => async (): Promise<Database> =>
    databaseOf(server.connections.find(({ name }) => name === new URL(url).host) as Connection)
  replacements.append(DATABASE_KINDS, { name: SCHEME, schemes: [SCHEME], load: async () => connect })
  replacements.set(DEFAULT_OPTIONS.store, 'ranges', RANGES)
  // The real decision depends on the real CPU time.
  replacements.set(CheapRuns.prototype, 'shouldKeep', () => false)
  // Only a successor's warm-up uses this store. The warm-up is optional, and would double the cost of a simulation.
  replacements.set(MemoryStore.prototype, 'open', () => Promise.reject(new Error('the warm-up is skipped')))
}

/** Opens the real instance of the process that has this connection. A client has 0 schedulers. */
export function openSimulatedInstance(
  { name }: Connection,
  { schedulers, ...options }: { readonly schedulers: number } & Partial<InstanceData>,
): Promise<OpenedInstance> {
  const store = `${SCHEME}://${name}`
  const mesh = { ...meshSettings({ store, listen: 'database' }), schedulers }
  const data = {
    nodeName: name,
    store,
    mesh,
    durability: 'sync',
    repair: false,
    past: {},
    maxMemory: 2 ** 30,
    ...options,
  }
  return openInstance(data as InstanceData, async () => undefined)
}

function databaseOf(connection: Connection): Database {
  const { server } = connection
  const { inbox } = server
  return {
    slots: new SimulatedSlots(connection),
    entries: context => openEntries(connection, context),
    inbox: {
      insert: ({ id, bytes }) => connection.query(() => server.write(inbox, id, new Uint8Array(bytes))),
      page: (after, max) =>
        connection.query(() =>
          [...inbox]
            .filter(([id]) => id > after)
            .sort(([a], [b]) => (a < b ? -1 : 1))
            .slice(0, max)
            .map(([id, bytes]) => ({ id, bytes: bytes.slice() })),
        ),
      delete: ids =>
        connection.query(() => {
          for (const id of ids) server.write(inbox, id, undefined)
        }),
    },
    close: () => undefined,
  }
}

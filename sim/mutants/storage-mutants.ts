/** Mutants of the storage layer. Each makes the disk lose or corrupt data without telling the engine. */

import type { Store, StoreOp } from '../../src/ports/store.ts'
import type { Mutant, MutantPorts } from './mutant.ts'

const RECORD_KEY_PREFIX = 0x74
const JOURNAL_KEY_PREFIX = 0x6a

function storageMutant(
  name: string,
  breaks: string,
  write: (store: Store, ports: MutantPorts) => Store['write'],
  mix = 'crash',
): Mutant {
  return {
    name,
    breaks,
    mix,
    apply: ports => ({ store: store => wrapStore(store, write(store, ports)), undo: () => {} }),
  }
}

/** Wraps a store, replacing its `write` and optionally its `cursor` method. */
function wrapStore(
  store: Store,
  write: Store['write'],
  cursor: Store['cursor'] = options => store.cursor(options),
): Store {
  return {
    durable: store.durable,
    open: () => store.open(),
    write,
    get: key => store.get(key),
    getMany: keys => store.getMany(keys),
    cursor,
    clear: range => store.clear(range),
    reopen: () => store.reopen(),
    space: () => store.space(),
    close: () => store.close(),
  }
}

export const STORAGE_MUTANTS: readonly Mutant[] = [
  storageMutant(
    'ack-before-sync',
    'a commit is acknowledged before it is synced',
    store => (ops, options) => {
      // Copy the values, because the caller reuses its buffers once the write resolves.
      const kept = ops.map(op => (op.type === 'put' ? { ...op, value: op.value.slice() } : op))
      store.write(kept, options).catch(() => undefined)
      return Promise.resolve()
    },
  ),
  storageMutant('no-sync', 'nothing is ever synced', store => ops => store.write(ops, { sync: false })),
  storageMutant(
    'failed-sync-ignored',
    'a failed fsync is treated as successful',
    store => {
      return (ops, options) => store.write(ops, options).catch(() => undefined)
    },
    'disk',
  ),
  storageMutant(
    'flush-omits-record',
    'an index flush occasionally omits a record',
    (store, { random }) =>
      (ops, options) => {
        return store.write(
          ops.filter(op => op.key[0] !== RECORD_KEY_PREFIX || op.type === 'del' || random.float() < 0.9),
          options,
        )
      },
  ),
  storageMutant(
    'journal-dropped-early',
    'journal entries are deleted before their records are in the index',
    store => {
      // Buffer index records in memory until there are many, like a cache that ignores fsync.
      const later: StoreOp[] = []
      return async (ops, options) => {
        const now: StoreOp[] = []
        for (const op of ops) {
          // Copy the record, because the caller reuses its buffers once the write resolves.
          if (op.key[0] !== RECORD_KEY_PREFIX) now.push(op)
          else later.push(op.type === 'put' ? { ...op, key: op.key.slice(), value: op.value.slice() } : op)
        }
        await store.write(now, options)
        if (later.length > 400) await store.write(later.splice(0), options)
      }
    },
  ),
  storageMutant(
    'torn-in-the-middle',
    'an acknowledged commit is occasionally truncated on disk',
    (store, { random }) =>
      (ops, options) => {
        const torn = ops.map(op =>
          isJournalPut(op) && random.float() < 0.002 ? { ...op, value: op.value.slice(0, -3) } : op,
        )
        return store.write(torn, options)
      },
  ),
  {
    name: 'replay-stops-early',
    breaks: 'replay stops after the first page of the journal',
    mix: 'crash',
    apply: () => ({
      store: store =>
        wrapStore(
          store,
          (ops, options) => store.write(ops, options),
          options => {
            const cursor = store.cursor(options)
            if (options.gte[0] !== JOURNAL_KEY_PREFIX) return cursor
            let pages = 0
            return { ...cursor, next: async max => (pages++ === 0 ? cursor.next(max) : []) }
          },
        ),
      undo: () => {},
    }),
  },
]

function isJournalPut(op: StoreOp): op is Extract<StoreOp, { type: 'put' }> {
  return op.type === 'put' && op.key[0] === JOURNAL_KEY_PREFIX
}

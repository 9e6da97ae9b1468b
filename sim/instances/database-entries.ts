/** The entries of one slot in the simulated database. */

import type { Entry, SlotContext, SlotEntries } from '../../src/adapters/stores/databases/database-store.ts'
import type { SequencedWrite, Statement } from '../../src/adapters/stores/databases/recent-writes.ts'
import { fromLatin1, toLatin1 } from '../../src/lib/bytes.ts'
import type { CursorOptions } from '../../src/ports/store.ts'
import type { Connection } from './database-server.ts'

interface EntriesStatement extends Statement {
  /** Returns the keys to write. An undefined value deletes its key. */
  readonly changes: () => ReadonlyArray<readonly [key: string, value: Uint8Array | undefined]>
}

export async function openEntries(
  connection: Connection,
  { lease, read }: SlotContext,
): Promise<SlotEntries<EntriesStatement>> {
  const { server } = connection
  const { slot } = lease
  const entries = server.entriesOf(slot)
  const mark = (): string => server.values.get(`mark ${slot}`) ?? ''
  const select = <T>(find: () => T): Promise<T> =>
    read(() => connection.query(() => ({ mark: mark(), found: find() })))
  const scan = ({ gte, lt, reverse }: CursorOptions, max: number): Array<[string, Uint8Array]> => {
    const snapshot = entries.snapshot()
    const found = snapshot[reverse === true ? 'descending' : 'ascending'](toLatin1(gte), toLatin1(lt), max)
    snapshot.close()
    return found
  }
  const apply = async (
    steps: ReadonlyArray<SequencedWrite<EntriesStatement>>,
    sync: boolean,
  ): Promise<boolean> => {
    const { epoch, token } = lease
    return connection.query(() => {
      const row = server.slots.get(slot)
      if (`${row?.epoch}` !== epoch || steps[0]?.before !== mark()) return false
      if (row?.token !== token)
        server.ports.history.fail('fencing', `${connection.name} wrote to slot ${slot} without holding it`)
      for (const step of steps) {
        for (const [key, value] of step.statement.changes()) server.write(entries, key, value, sync)
        server.write(server.values, `mark ${slot}`, step.mark, sync)
      }
      server.ports.onEntriesWritten?.()
      return true
    })
  }
  return {
    base: await connection.query(mark),
    prepareWrite: (ops, sync) => {
      const changes = ops.map(
        op => [toLatin1(op.key), op.type === 'put' ? new Uint8Array(op.value) : undefined] as const,
      )
      const bytes = changes.reduce((sum, [key, value]) => sum + key.length + (value?.length ?? 0), 0)
      return { bytes, sync, changes: () => changes }
    },
    prepareClear: range => ({
      bytes: 0,
      sync: false,
      changes: () => scan(range, Number.POSITIVE_INFINITY).map(([key]) => [key, undefined]),
    }),
    execute: async step => ((await apply([step], step.sync)) ? 'done' : undefined),
    executeAll: steps => apply(steps, true),
    mark: () => connection.query(mark),
    values: keys => select(() => keys.map(key => entries.get(toLatin1(key))?.slice())),
    page: (range, max) =>
      select(() =>
        scan(range, max).map(
          ([key, value]): Entry => [fromLatin1(key), range.values ? value.slice() : new Uint8Array(0)],
        ),
      ),
  }
}

import { expect, test } from 'vitest'
import { JOURNAL_ENTRY_KIND } from '../../../../src/engine/store/journal/journal-blob.ts'
import { StandaloneBlobReader } from '../../../../src/engine/store/journal/replay-standalone.ts'

test.each(['remoteChange', 'remoteBatch'] as const)(
  'a %s entry is reported as mesh data, not as corruption',
  async name => {
    const reader = new StandaloneBlobReader({ identity: {} } as never, new Map())
    const blob = { seq: 1, entries: () => [{ kind: JOURNAL_ENTRY_KIND[name] }] }
    await expect(reader.apply(blob as never, 0)).rejects.toMatchObject({ code: 'MESH_STORE' })
  },
)

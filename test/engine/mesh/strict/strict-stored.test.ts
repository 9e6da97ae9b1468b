/**
 * The stored form of intents, reports and receipts stays readable. Never regenerate the data to make this test pass.
 *
 * The file holds the keys and values of three nodes after a power cut. All tasks except `parent` are at-most-once.
 *
 *   committed  Its completion is marked in Raft, and exists only as an intent.
 *   reported   Its attempt outlived the epoch, and the outcome waits as a report.
 *   proposed   It is due in ten minutes. A cancel exists as an intent that was never marked.
 *   parent     It has completed. Its follow-up has a receipt, and is due in ten minutes.
 */

import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'
import { expect, onTestFinished, test } from 'vitest'
import { StrictFixture } from './strict-fixture.ts'

const bytesOf = (text: string) => new Uint8Array(Buffer.from(text, 'base64'))

test('a mesh finishes the commits that were in flight when its data was stored', async () => {
  const file = readFileSync(new URL('../../../released/0.4.0/data/strict-commits.json.gz', import.meta.url))
  const disks = JSON.parse(gunzipSync(file).toString()) as Array<Array<[string, string]>>
  const bed = new StrictFixture(3, { routed: true })
  onTestFinished(() => bed.stop())
  bed.handle('work', () => 'after')
  await bed.advance(60_000)
  for (const [i, node] of bed.nodes.entries()) {
    const ops = (disks[i] ?? []).map(
      ([key, value]) => ({ type: 'put', key: bytesOf(key), value: bytesOf(value) }) as const,
    )
    node.disk.carryOut([ops], true)
    await bed.restart(node)
  }
  await bed.settled()
  expect(await bed.resultOf('committed')).toBe('before')
  expect(await bed.resultOf('reported')).toBe('before')
  expect(await bed.storedIds('receipt')).toHaveLength(1)
  await bed.advance(600_000)
  expect(bed.entered.map(({ task }) => task).sort()).toEqual([expect.stringMatching(/^parent@/), 'proposed'])
  expect(await bed.storedIds()).toEqual([])
})

import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { storeError } from '../../../src/adapters/system/atomic-files.ts'

/** The process may have 64 descriptors. */
test.skipIf(process.platform === 'win32')(
  'running out of file descriptors causes STORE_FULL and loses no acknowledged write',
  async () => {
    const directory = await mkdtemp(join(tmpdir(), 'carillon-descriptors-'))
    const script = `
      import { closeSync, openSync } from 'node:fs'
      import { LevelStore } from '${new URL('../../../src/adapters/stores/level-store.ts', import.meta.url)}'
      const store = new LevelStore(${JSON.stringify(join(directory, 'db'))}, { writeBufferSize: 65536 })
      const write = async n => store.write([{ type: 'put', key: Uint8Array.of(n), value: new Uint8Array(20_000) }], { sync: true })
      const told = []
      const tell = async call => told.push(await call.then(() => 'done', error => error.code))
      await store.open()
      await write(0)
      const taken = []
      try {
        for (;;) taken.push(openSync('/dev/null'))
      } catch {}
      let n = 1
      while (n < 200 && (await write(n).then(() => true, error => void told.push(error.code)))) n++
      await tell(store.reopen())
      for (const each of taken) closeSync(each)
      await tell(store.reopen())
      await tell(write(n++))
      const keys = Array.from({ length: n }, (_, i) => Uint8Array.of(i))
      const kept = (await store.getMany(keys)).filter(value => value?.length === 20_000).length
      await store.close()
      console.log(JSON.stringify({ told, isWhole: kept === n }))
    `
    const command = 'ulimit -n 64; exec "$0" --input-type=module -e "$1"'
    const { stdout } = await promisify(execFile)('/bin/sh', ['-c', command, process.execPath, script])
    expect(JSON.parse(stdout)).toEqual({ told: ['STORE_FULL', 'STORE_FULL', 'done', 'done'], isWhole: true })
    await rm(directory, { recursive: true })
  },
)

test.each([
  ['No space left on device', 'STORE_FULL'],
  ['Disk quota exceeded', 'STORE_FULL'],
  ['Quota exceeded', 'STORE_FULL'],
  ['Disc quota exceeded', 'STORE_FULL'],
  ['There is not enough space on the disk.', 'STORE_FULL'],
  ['Too many open files', 'STORE_FULL'],
  ['Too many open files in system', 'STORE_FULL'],
  ['No file descriptors available', 'STORE_FULL'],
  ['Input/output error', 'STORE_FAILED'],
])('the LevelDB error "%s" maps to %s', (text, code) => {
  expect(storeError(new Error(`IO error: /data/db/000005.log: ${text}`), 'could not write')).toMatchObject({
    code,
  })
})

/** Tests that the backup of an encrypted node needs that node's key. */

import { createHash } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import { createNode, type Node } from '../../../src/index.ts'
import { carillon } from '../fake-node.ts'

const [KEY, OTHER_KEY] = ['k'.repeat(32), 'o'.repeat(32)]

function cli(node: Node, argv: string[], keys?: string): ReturnType<typeof carillon> {
  const env = {
    CARILLON_URL: node.http?.url,
    CARILLON_TOKEN: node.http?.token,
    CARILLON_ENCRYPTION_KEYS: keys,
  }
  return carillon(argv, { env, nodes: SYSTEM_NODES, now: Date.now })
}

test('an encrypted backup hides its tasks, and is restored only whole and with its key', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'carillon-backup-'))
  const [file, altered, keyFile] = [join(dir, 'backup'), join(dir, 'altered'), join(dir, 'keys')]
  const options = { http: '127.0.0.1:0', log: false } as const
  const source = await createNode({ ...options, dataDir: join(dir, 'data'), encryption: { keys: [KEY] } })
  const target = await createNode({ ...options, store: 'memory' })
  onTestFinished(async () => {
    await Promise.all([source.close(), target.close()])
    rmSync(dir, { recursive: true })
  })
  await source.schedule({ id: 'reset-1', name: 'mail', payload: 'a secret link', after: '1h' })
  expect((await cli(source, ['backup', file])).code).toBe(0)
  const text = readFileSync(file, 'utf8')
  expect(text).not.toMatch(/reset-1|a secret link|"tasks"/)

  for (const keys of [undefined, OTHER_KEY])
    expect((await cli(target, ['restore', file], keys)).err).toContain('The backup is encrypted with key')
  const lines = text.trimEnd().split('\n')
  const end = JSON.stringify(JSON.parse(lines.at(-1) ?? '').end)
  const sum = createHash('sha256').update(`${lines[0]}\n${end}`).digest('hex')
  writeFileSync(altered, `${lines[0]}\n{"end":${end},"sha256":"${sum}"}\n`)
  expect((await cli(target, ['restore', altered], KEY)).err).toContain('has been altered')

  writeFileSync(keyFile, `${OTHER_KEY}\n${KEY}\n`)
  expect((await cli(target, ['restore', file, '--encryption-keys', keyFile])).code).toBe(0)
  expect((await target.task('reset-1'))?.payload).toBe('a secret link')
})

test('a stored backup of format 2 is restored', async () => {
  const node = await createNode({ http: '127.0.0.1:0', log: false, store: 'memory' })
  onTestFinished(() => node.close())
  const file = join(import.meta.dirname, 'format-2.carillon')
  expect((await cli(node, ['restore', file, '--yes'], KEY)).code).toBe(0)
  expect((await node.task('reset-1'))?.payload).toBe('a secret link')
})

import { expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../../src/index.ts'

test('on Windows, each feature that needs a POSIX shell is rejected with an alternative', async () => {
  const node = await createNode({ store: 'memory' })
  const { platform } = process
  onTestFinished(async () => {
    Object.defineProperty(process, 'platform', { value: platform })
    await node.close()
  })
  Object.defineProperty(process, 'platform', { value: 'win32' })
  const unsupported = { code: 'UNSUPPORTED', message: expect.stringMatching(/on Windows.*WSL/) }
  await expect(createNode({ store: 'memory', commands: true })).rejects.toMatchObject(unsupported)
  const file = new URL('job.mjs', import.meta.url)
  await expect(node.handle('job', file, { run: 'process' })).rejects.toMatchObject(unsupported)
  await expect(node.handle('job', 'image', { run: 'container' })).rejects.toMatchObject(unsupported)
})

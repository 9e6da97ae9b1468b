import { expect, test } from 'vitest'
import { realNode } from './real-node.ts'

test('access keys are added, listed and revoked', async () => {
  const { cli } = await realNode({})
  const ci = { name: 'ci', role: 'worker', endsAt: expect.any(Number) }
  const added = await cli('keys', 'add', 'ci', '--role', 'worker', '--ttl', '90d', '--json')
  expect(JSON.parse(added.out)).toMatchObject({ ...ci, key: expect.stringMatching(/^crk_/) })
  // A script captures the key with $(...).
  expect((await cli('keys', 'add', 'grafana')).out).toMatch(/^crk_\S+\n$/)
  const listed = JSON.parse((await cli('keys', 'ls', '--json')).out)
  expect(listed).toMatchObject([ci, { name: 'grafana', role: 'viewer', endsAt: null }])
  expect(await cli('keys', 'revoke', 'ci', 'grafana', '--json')).toMatchObject({
    code: 0,
    out: '{"name":"ci","revoked":true}\n{"name":"grafana","revoked":true}\n',
  })
  expect((await cli('keys', 'revoke', 'ci')).code).toBe(1)
})

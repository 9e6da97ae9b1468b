import { expect, test } from 'vitest'
import { realNode } from './real-node.ts'

test('schedule --wait, show and runs print the outcome per host', async () => {
  const { cli } = await realNode({ clean: () => ({ stdout: '3 files removed\n' }) })
  const row = /^\S+ +completed +tidy@\d+\/c0\.1\.1 +3 files removed$/m
  expect((await cli('schedule', 'clean', '--id', 'tidy', '--on', 'all', '--wait')).out).toMatch(row)
  expect((await cli('show', 'tidy')).out).toMatch(row)
  expect((await cli('runs', 'tidy')).out).toContain('completed on 1 host')
  await cli('schedule', 'clean', '--id', 'daily', '--every', '1d', '--on', 'all', '--label', 'web')
  expect((await cli('show', 'daily')).out).toMatch(/^runs on +every host with the label web$/m)
})

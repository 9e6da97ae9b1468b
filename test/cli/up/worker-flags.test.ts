import { expect, test } from 'vitest'
import { carillon } from '../fake-node.ts'

const WORKER = ['--worker', '--join', '127.0.0.1:1', '--commands']

test.each([
  ['--listen', '127.0.0.1:0'],
  ['--http', 'off'],
  ['--store', 'postgres://db/app'],
  ['--replicas', '2'],
  ['--memory'],
])('a worker rejects %s, which only a node can use', async (...flag) => {
  const { code, err } = await carillon(['up', ...WORKER, ...flag])
  expect([code, err]).toEqual([2, expect.stringContaining(`${flag[0]} cannot be combined with --worker`)])
})

test.each([
  [['--worker', '--commands'], '--worker requires --join'],
  [['--worker', '--join', '127.0.0.1:1'], 'The worker has nothing to run'],
  [[...WORKER, '--zone', 'north'], '--zone cannot be combined with --worker'],
])('up and install-service reject %j', async (flags, text) => {
  for (const command of [['up'], ['install-service', '--print']]) {
    const { code, err } = await carillon([...command, ...flags])
    expect([code, err]).toEqual([2, expect.stringContaining(text)])
  }
})

test('install-service writes a unit for a worker', async () => {
  const { code, out } = await carillon(['install-service', '--print', '--name', 'edge', ...WORKER])
  expect([code, out]).toEqual([0, expect.stringContaining(' up --worker --join=127.0.0.1:1 --commands\n')])
})

import { expect, test } from 'vitest'
import { carillon, FakeNode } from '../fake-node.ts'

test('alerts are set, listed, tested and removed', async () => {
  const node = new FakeNode()
  const set = await carillon(
    ['alert', 'set', 'ops', '--to', 'https://hooks.example.com/a', '--on', 'failed'],
    { node },
  )
  expect([set.code, set.out]).toEqual([0, 'Saved alert ops. Test it with `carillon alert test ops`.\n'])
  const { out } = await carillon(['alert', 'ls'], { node, columns: 120 })
  expect(out).toContain('ops   https://hooks.example.com/…  failed  1h')
  expect((await carillon(['alert', 'test', 'ops'], { node })).code).toBe(0)
  expect((await carillon(['alert', 'remove', 'ops'], { node })).code).toBe(0)
  expect((await carillon(['alert', 'remove', 'ops'], { node })).code).toBe(1)
  expect((await carillon(['alert', 'ls'], { node })).out).toContain('No alerts')
})

test("flags override an alert's default thresholds, and alert commands support --json", async () => {
  const node = new FakeNode()
  const json = async (line: string) =>
    JSON.parse((await carillon(['alert', ...line.split(' '), '--json'], { node })).out)
  const defaults = { lateMs: 60_000, neverRanMs: 300_000, dead: 10, skewMs: 1000, freeBytes: 2 ** 30 }
  expect(await json('set ops --command true')).toMatchObject(defaults)
  const flags = '--name mail --late 5m --never-ran 9m --dead 5 --skew 2s --free 1000 --repeat-interval 2h'
  const thresholds = { lateMs: 300_000, neverRanMs: 540_000, dead: 5, skewMs: 2000, freeBytes: 1000 }
  const alert = await json(`set ops --command true ${flags}`)
  expect(alert).toMatchObject({ name: 'ops', handlers: ['mail'], againMs: 7_200_000, ...thresholds })
  expect(await json('ls')).toEqual(alert)
  expect(await json('test ops')).toEqual({ name: 'ops', sent: true })
  expect(await json('remove ops')).toEqual({ name: 'ops', removed: true })
})

test('an alert needs exactly one destination', async () => {
  expect((await carillon(['alert', 'set', 'ops'])).err).toContain('either --to or --command')
  const both = ['alert', 'set', 'ops', '--to', 'http://a/', '--command', 'true']
  expect((await carillon(both)).code).toBe(2)
  expect((await carillon(['alert', 'set', 'ops', '--command', 'true', '--late', '5'])).err).toContain('5s')
})

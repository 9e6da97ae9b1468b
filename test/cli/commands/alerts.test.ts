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

test('an alert needs exactly one destination', async () => {
  expect((await carillon(['alert', 'set', 'ops'])).err).toContain('either --to or --command')
  const both = ['alert', 'set', 'ops', '--to', 'http://a/', '--command', 'true']
  expect((await carillon(both)).code).toBe(2)
  expect((await carillon(['alert', 'set', 'ops', '--command', 'true', '--late', '5'])).err).toContain('5s')
})

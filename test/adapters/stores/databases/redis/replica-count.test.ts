import { expect, test } from 'vitest'
import { countReplicas } from '../../../../../src/adapters/stores/databases/redis/replica-count.ts'

function report(ip: string, fields: Record<string, string>): Map<string, string> {
  const healthy = { flags: 'slave', 'last-ok-ping-reply': '1', 'master-link-status': 'ok' }
  return new Map(Object.entries({ ip, port: '1', 'slave-priority': '100', ...healthy, ...fields }))
}

test('a replica with two addresses counts once', () => {
  const reports = [report('a', { runid: 'x' }), report('b', { runid: 'x' }), report('c', { runid: 'y' })]
  expect(countReplicas(reports)).toMatchObject({ listed: 2, healthy: 2 })
})

test('replicas that have never responded are listed separately', () => {
  const reports = ['a', 'b'].map(ip => report(ip, { runid: '', flags: 's_down,slave' }))
  expect(countReplicas(reports)).toMatchObject({ listed: 2, healthy: 0 })
})

test('a replica with priority 0 is not counted', () => {
  const reports = [report('a', { runid: 'x' }), report('b', { runid: 'y', 'slave-priority': '0' })]
  expect(countReplicas(reports)).toEqual({ listed: 1, healthy: 1, unpromotable: new Set(['b:1']) })
})

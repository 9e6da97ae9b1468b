import { expect, test } from 'vitest'
import { meshIssues } from '../../../../dashboard/mesh/mesh-issues.ts'
import { checkPeers } from '../../../../src/cli/doctor/node-checks.ts'
import { indirectLinkText, linkProblems } from '../../../../src/model/task/monitoring/indirect-links.ts'

const meshWith = indirectLinks => ({
  ...{ quorum: 2, refusals: [], ranges: { belowReplicas: 0, belowQuorum: 0 }, indirectLinks },
  stores: ['home', 'office', 'cloud'].map(name => ({ node: name[0], name, state: 'live', skewMs: 0 })),
})
const RELAYED = meshWith([
  { from: 'h', to: 'o', via: 'c', dialError: '10.0.0.2:7400: connection timed out' },
  { from: 'o', to: 'h', via: 'c', dialError: null },
])
const MISSING = meshWith([{ from: 'h', to: 'o', via: null, dialError: null }])

test('doctor warns once about a relayed link, and fails for a missing link', () => {
  expect(
    [...checkPeers(RELAYED), ...checkPeers(MISSING)].map(({ state, text }) => `${state}: ${text}`),
  ).toEqual([
    'warning: nodes home and office have no direct connection, so node cloud relays their traffic; home cannot dial office (10.0.0.2:7400: connection timed out)',
    'failure: nodes home and office are running, but cannot connect directly or through another node',
  ])
})

test('the dashboard shows both kinds of link', () => {
  expect([RELAYED, MISSING].flatMap(mesh => meshIssues({ mesh, now: 0 }, null, 0))).toMatchObject([
    { isBad: false, reason: expect.stringContaining('10.0.0.2:7400: connection timed out') },
    { isBad: true, title: expect.stringMatching(/^Nodes home and office are running/) },
  ])
  expect([indirectLinkText(RELAYED, 'h', 'o'), indirectLinkText(MISSING, 'h', 'o')]).toEqual([
    'relayed by cloud',
    'not connected',
  ])
  expect(indirectLinkText(RELAYED, 'h', 'c')).toBeUndefined()
})

test('pairs beyond the first ten are counted, and a missing link comes first', () => {
  const links = Array.from({ length: 13 }, (_, i) => ({
    from: 'h',
    to: `n${i}`,
    via: i === 12 ? null : 'c',
    dialError: null,
  }))
  const problems = linkProblems(meshWith(links))
  expect(problems).toHaveLength(11)
  expect(problems[0].isMissing).toBe(true)
  expect(problems[10].summary).toBe('3 more pairs of nodes have no direct connection')
})

/** Failures with different statuses or exit codes form different groups. */

import { expect, test } from 'vitest'
import { failureGroupOf } from '../../../src/model/task/failures/failed-run.ts'
import {
  errorStatusOf,
  type FailureGroup,
  FailureGroups,
  failureText,
} from '../../../src/model/task/failures/failure-groups.ts'
import { listed } from '../../node/fixture.ts'
import { meshOf } from '../meshes.ts'

test.each([
  [{ message: 'Request failed', status: 503 }, { status: 503 }],
  [{ message: 'Delivery failed', causes: [{}, { status: 404 }] }, { status: 404 }],
  [{ message: 'Request failed with status code 503' }, { status: 503 }],
  [{ message: 'https://a.example:8443 responded with HTTP 502: order 404' }, { status: 502 }],
  [{ message: 'HTTP Error 404: Not Found' }, { status: 404 }],
  [{ message: '503 Server Error: Service Unavailable' }, { status: 503 }],
  [{ message: 'exit code 2: no such file' }, { exitCode: 2 }],
  [{ message: 'The container exited with code 137' }, { exitCode: 137 }],
  [{ message: "Command 'x' returned non-zero exit status 127." }, { exitCode: 127 }],
  [
    { message: 'exit code 22: curl: (22) The requested URL returned error: 404' },
    { exitCode: 22, status: 404 },
  ],
  [{ message: 'Request failed with 503' }, { status: 503 }],
  [{ message: 'Request failed: 404 Not Found' }, { status: 404 }],
  [{ message: 'Query returned 450 rows, expected 1' }, {}],
  [{ message: '450 rows failed validation' }, {}],
  [{ message: 'no address for order 404' }, {}],
  [{ message: 'no answer from http://192.168.0.1' }, {}],
  [{ message: 'status 20260 is unknown' }, {}],
  [{ message: 7, status: 'open', causes: [null] }, {}],
])('the status of %j is %j', (error, status) => {
  expect(errorStatusOf(error)).toEqual(status)
})

async function failedWith(nodes: number, statuses: ReadonlyArray<number | null>) {
  const deliver = ({ payload: status }: { payload: unknown }): never => {
    throw Object.assign(new Error('Delivery 17 failed'), { status })
  }
  const mesh = await meshOf({ nodes, handlers: { deliver } })
  await mesh.node.schedule(statuses.map(payload => ({ name: 'deliver', payload, retry: false })))
  await mesh.advance('2s')
  // Each task is one part, and the sums are added again, as by the nodes, the HTTP server and its client.
  let failures: FailureGroup[] = []
  for (const run of await listed(mesh.node.runs({ state: 'failed' }))) {
    const groups = new FailureGroups()
    for (const group of [...failures, failureGroupOf(run)]) groups.add(group)
    failures = groups.sorted()
  }
  return { node: mesh.node, failures }
}

test.each([1, 3])('on %i nodes, each group selects only its own status', async nodes => {
  const { node, failures } = await failedWith(nodes, [503, 503, 503, null, null, 404])
  expect(failures.map(group => [group.count, failureText(group)])).toEqual([
    [3, 'Delivery 17 failed (status 503)'],
    [2, 'Delivery 17 failed'],
    [1, 'Delivery 17 failed (status 404)'],
  ])
  for (const { id: failure, count } of failures) {
    expect(await node.bulk.count('cancel', { failure })).toBe(count)
    expect(await listed(node.tasks({ failure }))).toHaveLength(count)
  }
})

test('the ID of a group without a status selects no later failure that has one', async () => {
  const [{ id: failure }] = (await failedWith(1, [null])).failures
  const { node } = await failedWith(1, [null, 503])
  expect(await node.bulk.count('cancel', { failure })).toBe(1)
})

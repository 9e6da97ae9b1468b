/** Runs the node and the client of the cluster guide, with loopback ports in place of the three machines. */

import { expect, test } from 'vitest'
import { freePort } from '../support/free-port.ts'
import { TESTED_PAGES } from './baseline.ts'
import { namedProgramsOf, runInProcess } from './guide-programs.ts'

const guides = TESTED_PAGES.filter(({ path }) => path === 'docs/operations/cluster.md')

test.each(guides)('three nodes of $page form a mesh that serves its client', async ({ text }) => {
  const ports = [await freePort(), await freePort(), await freePort()]
  const [node = '', client = ''] = namedProgramsOf(text).map(({ code }) =>
    code.replace(/^import .*$/m, '').replace(/node-(\d):7400/g, (_, n) => `127.0.0.1:${ports[n - 1]}`),
  )
  const code = `import { createClient, createNode } from 'carillon'
process.env.CARILLON_SECRET = 'the-secret-of-this-test'
const nodes = await Promise.all([${ports}].map(async port => {
  ${node.replace("'./data'", "'./data-' + port").replace("'0.0.0.0:7400'", "'127.0.0.1:' + port")}
  return node
}))
${client}
await Promise.all(nodes.map(node => node.close()))
`
  expect(await runInProcess({ line: 1, language: 'ts', code }, '')).toBe(1)
})

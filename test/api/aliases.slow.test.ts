/** Each standard name and its deprecated predecessor behave alike. */

import { expect, onTestFinished, test } from 'vitest'
import { createNode, type DashboardHandler, type Node, type Run } from '../../src/index.ts'
import { carillon } from '../../src/integrations/frameworks/fastify.ts'
import { createTestMesh } from '../../testing/index.ts'

const statusRequest = (path: string) => new Request(`http://app.test${path}/v1/status`)

test.each(['ignoreStepChanges', 'asItIs'])(
  'retry() with %s resumes a run after a replay mismatch',
  async option => {
    const executed: string[] = []
    const workflow = (step: string) => async (run: Run) => {
      await run.step(step, () => executed.push(step))
      await run.sleep('1h')
    }
    await using mesh = await createTestMesh({ handlers: { order: workflow('charge') } })
    await mesh.node.schedule({ id: 'a', name: 'order' })
    await mesh.advance('1m')
    mesh.node.handle('order', workflow('pay'))
    await mesh.advance('2h')

    await expect(mesh.node.retry('a', { [option]: 'yes' })).rejects.toMatchObject({ field: option })
    await mesh.node.retry('a', { [option]: false })
    await mesh.advance('1m')
    expect(executed).toEqual(['charge'])

    await mesh.node.retry('a', { [option]: true })
    await mesh.advance('1m')
    expect(executed).toEqual(['charge', 'pay'])
  },
)

test.each([
  ['dashboard', 'closeDashboard'],
  ['page', 'closePages'],
] as const)('node.%s() serves the API until %s() is called', async (open, close) => {
  await using node = await createNode()
  const handler = node[open]({ path: '/jobs', authorize: () => 'viewer' })
  expect((await handler(statusRequest('/jobs'))).status).toBe(200)
  node[close]()
  expect((await handler(statusRequest('/jobs'))).status).toBe(503)
})

test.each(['dashboard', 'page'])('the Fastify plugin adds routes for the option %s', async option => {
  const routes = new Map<string, DashboardHandler<object>>()
  const fastify = {
    log: {},
    prefix: '',
    decorate: (_name: string, node: Node) => onTestFinished(() => node.close()),
    addHook() {},
    register: (plugin: (scope: object) => unknown): unknown => plugin(fastify),
    removeAllContentTypeParsers() {},
    addContentTypeParser() {},
    all: (path: string, handler: DashboardHandler<object>) => routes.set(path, handler),
  }
  await carillon(fastify, { [option]: { path: '/admin', authorize: () => 'viewer' } })
  expect((await routes.get('/admin/*')?.(statusRequest('/admin')))?.status).toBe(200)
})

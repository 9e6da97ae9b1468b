import { expect, onTestFinished, test } from 'vitest'
import { createNode, type DashboardHandler, type Node } from '../../src/index.ts'
import { carillon } from '../../src/integrations/frameworks/fastify.ts'

const statusRequest = (path: string) => new Request(`http://app.test${path}/v1/status`)

test('node.dashboard() serves the API until closeDashboard() is called', async () => {
  await using node = await createNode({ store: 'memory' })
  const handler = node.dashboard({ path: '/jobs', authorize: () => 'viewer' })
  expect((await handler(statusRequest('/jobs'))).status).toBe(200)
  node.closeDashboard()
  expect((await handler(statusRequest('/jobs'))).status).toBe(503)
})

test('the Fastify plugin adds routes for the option dashboard', async () => {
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
  await carillon(fastify, { store: 'memory', dashboard: { path: '/admin', authorize: () => 'viewer' } })
  expect((await routes.get('/admin/*')?.(statusRequest('/admin')))?.status).toBe(200)
})

import { expect, test } from 'vitest'
import { Handler, HandlerProviders } from '../../../src/integrations/frameworks/nest-handlers.ts'
import { meshOf } from '../../testing/meshes.ts'

test('a decorated method may refer to a limit that a later method declares', async () => {
  const { node } = await meshOf()
  const provider = { work: () => 0 }
  const descriptor = { value: provider.work }
  Handler('user', { limit: 'partner' })(provider, 'work', descriptor)
  Handler('owner', { limit: { name: 'partner', rate: '5/s' } })(provider, 'work', descriptor)
  const providers = new HandlerProviders()
  providers.add(provider)
  providers.register(node)
  await (await node.schedule({ name: 'user' })).result()
  expect((await node.status()).limits).toMatchObject([{ name: 'partner', handlers: ['owner', 'user'] }])
})

test('a provider that is created after the start is rejected', async () => {
  const providers = new HandlerProviders()
  providers.register((await meshOf()).node)
  expect(() => providers.add({})).toThrow(/has a @Handler.*singleton/)
})

test('a decorated method declares a default retry and timeout', async () => {
  const mesh = await meshOf()
  const provider = { work: () => mesh.sleep('5s') }
  Handler('work', { retry: 2, timeout: '1s' })(provider, 'work', { value: provider.work })
  const providers = new HandlerProviders()
  providers.add(provider)
  providers.register(mesh.node)
  const task = await mesh.node.schedule({ name: 'work' })
  await expect(mesh.until(task.result())).rejects.toThrow('after 2 attempts')
})

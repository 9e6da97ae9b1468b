import { expect, test } from 'vitest'
import { NodeFixture } from './fixture.ts'

test('a background scan that finds the store closed does not fail a graceful shutdown', async () => {
  const bed = new NodeFixture()
  await bed.start()
  const { engine } = bed
  const close = engine.ports.store.close.bind(engine.ports.store)
  const codes: string[] = []
  engine.ports.store.close = async () => {
    engine.ports.store.close = close
    await close()
    await engine.storage.store.page(undefined, 10).catch(error => {
      codes.push(error.code)
      engine.failed(error)
    })
  }
  void engine.stop(0)
  await bed.done(engine.stopped)
  expect(codes).toEqual(['CLOSED'])
})

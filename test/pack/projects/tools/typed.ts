import { createNode, type Run } from 'carillon'

export { default as plugin } from 'carillon/fastify'
export { fetchOnce } from 'carillon/guard'
export { createHttpClient } from 'carillon/http'
export { CarillonModule } from 'carillon/nest'
export { enqueue } from 'carillon/outbox'
export { sharedNode } from 'carillon/shared'
export { createTestMesh } from 'carillon/testing'

async function main(): Promise<void> {
  const node = await createNode({
    store: 'memory',
    handlers: { double: (run: Run<number>) => run.payload * 2 },
  })
  const task = await node.schedule({ name: 'double', payload: 21 })
  // @ts-expect-error The result is a number. This line would compile if the types resolved to `any`.
  const result: string = await task.result()
  console.log(result)
  await node.close()
}

void main()

/** Tests trace propagation from schedule() to a run on another node, with a real tracer provider. */

import { context, propagation, SpanKind, SpanStatusCode, trace } from '@opentelemetry/api'
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-node'
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest'
import {
  type CreateNodeOptions,
  createClient,
  createNode,
  type Handlers,
  type Node,
} from '../../../src/index.ts'

const SECRET = 'a secret of these tests'
const exporter = new InMemorySpanExporter()
const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] })

beforeAll(() => provider.register())
beforeEach(() => exporter.reset())
afterAll(async () => {
  await provider.shutdown()
  // Other files share this process.
  for (const api of [trace, context, propagation]) api.disable()
})

async function started(options: CreateNodeOptions<Handlers>): Promise<Node<Handlers>> {
  const node = await createNode<Handlers>({ store: 'memory', log: false, ...options })
  onTestFinished(() => node.close({ graceMs: 0 }))
  return node
}

const spansOf = (name: string) => exporter.getFinishedSpans().filter(span => span.name === name)

test('a run is a span that is linked to the call that scheduled it', async () => {
  const inHandler: Array<string | undefined> = []
  const node = await started({
    handlers: {
      first(run) {
        inHandler.push(trace.getActiveSpan()?.spanContext().spanId)
        run.schedule({ name: 'second' })
      },
      second: () => undefined,
      bad: () => {
        throw new TypeError('no')
      },
    },
  })
  await trace.getTracer('test').startActiveSpan('request', async request => {
    await (await node.schedule({ name: 'first' })).result()
    request.end()
  })
  const [call] = spansOf('schedule first')
  const [run] = spansOf('run first')
  const [request] = spansOf('request')
  expect(call?.parentSpanContext?.spanId).toBe(request?.spanContext().spanId)
  expect([call?.kind, run?.kind]).toEqual([SpanKind.PRODUCER, SpanKind.CONSUMER])
  expect(run?.links.map(({ context }) => context.spanId)).toEqual([call?.spanContext().spanId])
  expect(run?.parentSpanContext).toBeUndefined()
  expect(inHandler).toEqual([run?.spanContext().spanId])

  await expect.poll(() => spansOf('run second')).toHaveLength(1)
  expect(spansOf('run second')[0]?.links[0]?.context.spanId).toBe(run?.spanContext().spanId)

  await (await node.schedule({ name: 'bad', retry: false })).result().catch(() => undefined)
  expect(spansOf('run bad')[0]?.status).toEqual({ code: SpanStatusCode.ERROR, message: 'no' })
})

test('the span link reaches runs on another node and on a client', async () => {
  const mesh = { secret: SECRET, name: 'spans' }
  const one = await started({ listen: '127.0.0.1:0', mesh })
  const join = [one.address as string]
  await started({ listen: '127.0.0.1:0', join, mesh, handlers: { there: () => undefined } })
  const client = await createClient<Handlers>({ join, mesh, handlers: { outside: () => undefined } })
  onTestFinished(() => client.close({ graceMs: 0 }))
  for (const name of ['there', 'outside']) {
    await (await one.schedule({ name })).result()
    await expect.poll(() => spansOf(`run ${name}`)).toHaveLength(1)
    const [call] = spansOf(`schedule ${name}`)
    expect(spansOf(`run ${name}`)[0]?.links[0]?.context).toMatchObject({
      traceId: call?.spanContext().traceId,
      spanId: call?.spanContext().spanId,
    })
  }
})

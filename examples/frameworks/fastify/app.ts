import { setTimeout } from 'node:timers/promises'
import type { Node, Run } from 'carillon'
import carillon from 'carillon/fastify'
import { CHALLENGE, userOf } from 'example-login'
import Fastify from 'fastify'

async function remind(run: Run<{ to: string }>) {
  console.log(`reminding ${run.payload.to}`)
  await setTimeout(1000) // simulates sending an email
  return `reminded ${run.payload.to}`
}

declare module 'fastify' {
  interface FastifyInstance {
    carillon: Node<{ remind: typeof remind }>
  }
}

const app = Fastify()
app.addHook('onRequest', async (request, reply) => {
  if (request.url.startsWith('/jobs') && !userOf(request.headers.authorization))
    return reply.code(401).headers(CHALLENGE).send()
})
await app.register(carillon, {
  dataDir: './data',
  handlers: { remind },
  dashboard: { path: '/jobs', authorize: request => userOf(request.headers.authorization) },
})
app.carillon.closed.catch(() => process.exit(1))
await app.carillon.schedule({ id: 'daily', name: 'remind', payload: { to: 'team' }, cron: '0 9 * * *' })

app.post<{ Body: { to: string } }>('/reminders', async request => {
  const { id } = await app.carillon.schedule({ name: 'remind', payload: { to: request.body.to } })
  return { id }
})
for (const signal of ['SIGTERM', 'SIGINT']) process.once(signal, () => app.close())
await app.listen({ port: Number(process.env.PORT ?? 3000), host: '127.0.0.1' })

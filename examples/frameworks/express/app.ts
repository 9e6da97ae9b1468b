import { setTimeout } from 'node:timers/promises'
import { createNode, type Run } from 'carillon'
import { CHALLENGE, userOf } from 'example-login'
import express from 'express'

async function remind(run: Run<{ to: string }>) {
  console.log(`reminding ${run.payload.to}`)
  await setTimeout(1000) // simulates sending an email
  return `reminded ${run.payload.to}`
}

const node = await createNode({ dataDir: './data', handlers: { remind } })
node.closed.catch(() => process.exit(1))
await node.schedule({ id: 'daily', name: 'remind', payload: { to: 'team' }, cron: '0 9 * * *' })

const app = express()
app.post('/reminders', express.json(), async (request, response) => {
  const { id } = await node.schedule({ name: 'remind', payload: { to: request.body.to } })
  response.json({ id })
})
app.use(
  '/jobs',
  (request, response, next) =>
    userOf(request.get('authorization')) ? next() : response.set(CHALLENGE).sendStatus(401),
  node.dashboard<express.Request>({ authorize: request => userOf(request.get('authorization')) }),
)
const server = app.listen(Number(process.env.PORT ?? 3000), '127.0.0.1')

for (const signal of ['SIGTERM', 'SIGINT'])
  process.once(signal, () => {
    node.closeDashboard() // open dashboards would keep the server from closing
    server.close(() => node.close())
  })

import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text as textOf } from 'node:stream/consumers'
import { expect, onTestFinished, test } from 'vitest'
import { deliverAlert } from '../../../src/adapters/alerts/alert-delivery.ts'
import type { AlertMessage } from '../../../src/model/task/monitoring/alert.ts'
import { isPosix } from '../../support/platform.ts'

const message = (text: string): AlertMessage => ({
  alert: 'ops',
  kind: 'failed',
  subject: 'mail',
  text,
  at: 0,
})

async function webhook(status: number, headers = {}): Promise<{ url: string; got: object[] }> {
  const got: object[] = []
  const server = createServer(async (request: IncomingMessage, response) => {
    got.push(JSON.parse(await textOf(request)) as object)
    response.writeHead(status, headers).end('thanks')
  })
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void server.close())
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/secret`, got }
}

test('a webhook gets the message as JSON', async () => {
  const { url, got } = await webhook(200)
  await deliverAlert({ url }, message('a "quoted"\ntext'), false)
  expect(got).toMatchObject([{ text: 'a "quoted"\ntext', kind: 'failed', alert: 'ops' }])
})

test('user text is escaped so that it cannot create chat mentions or links', async () => {
  const { url, got } = await webhook(200)
  const text = 'a < b && <!channel> <https://a.example|here> &lt;'
  await deliverAlert({ url }, message(text), false)
  const shown = 'a &lt; b &amp;&amp; &lt;!channel&gt; &lt;https://a.example|here&gt; &amp;lt;'
  expect(got).toMatchObject([{ text: shown, plain: text }])
})

test('error responses and redirects fail without revealing the webhook path', async () => {
  for (const [status, headers] of [
    [500, {}],
    [302, { location: 'http://127.0.0.1:1/' }],
  ] as const) {
    const { url, got } = await webhook(status, headers)
    const error = await deliverAlert({ url }, message('x'), false).catch((reason: Error) => reason)
    expect(error).toBeInstanceOf(Error)
    expect((error as Error).message).not.toContain('secret')
    expect(got).toHaveLength(1)
  }
})

test.runIf(isPosix)(
  'an alert command receives user text in its environment, without shell expansion',
  async () => {
    const dir = mkdtempSync(join(tmpdir(), 'carillon-alert-'))
    onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
    const command = `printf %s "$CARILLON_ALERT_TEXT" > '${dir}/out'`
    const text = `'; touch ${dir}/a; $(touch ${dir}/b) \`touch ${dir}/c\` "\0`
    await deliverAlert({ command }, message(text), [command])
    expect(readFileSync(join(dir, 'out'), 'utf8')).toBe(text.replace('\0', '\\u0000'))
    expect(['a', 'b', 'c'].filter(name => existsSync(join(dir, name)))).toEqual([])
  },
)

test.runIf(isPosix)('an alert command receives the kind of the alert in its environment', async () => {
  const command = 'test "$CARILLON_ALERT_KIND" = failed'
  await expect(deliverAlert({ command }, message('x'), true)).resolves.toBeUndefined()
})

test.runIf(isPosix)('a command that the node does not allow is not run', async () => {
  await expect(deliverAlert({ command: 'true' }, message('x'), false)).rejects.toThrow('not allowed')
  await expect(deliverAlert({ command: 'true' }, message('x'), ['false'])).rejects.toThrow('not allowed')
  await expect(deliverAlert({ command: 'exit 3' }, message('x'), true)).rejects.toThrow('exit code 3')
})

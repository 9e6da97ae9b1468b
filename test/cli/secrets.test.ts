/** Credentials stay out of errors, logs and unit files, and commands check their role before they change anything. */

import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { inspect } from 'node:util'
import { expect, onTestFinished, test, vi } from 'vitest'
import { parseAlertOptions } from '../../src/engine/alerts/options.ts'
import { createHttpClient } from '../../src/http/index.ts'
import { createNode } from '../../src/index.ts'
import { redact } from '../../src/lib/redact.ts'
import { fileOf, realNode } from './commands/real-node.ts'
import { carillon } from './fake-node.ts'

const SECRET_URL = 'https://ops:hunter2@jobs.invalid'

test.each([
  ['no postgres://ann:a/b@c@db/jobs here', 'no postgres://ann:***@db/jobs here'],
  ['redis://:123456@db', 'redis://:***@db'],
  ['git pull https://ghp_abc@git.invalid/a', 'git pull https://***@git.invalid/a'],
  ['https://sk_live:@api.invalid', 'https://***:@api.invalid'],
  [`https://${'a1'.repeat(12)}:x-oauth-basic@git.invalid`, 'https://***:***@git.invalid'],
  ['postgres://u:12/abc@db/jobs', 'postgres://u:***@db/jobs'],
  ['https://u:12?abc@10.0.0.1', 'https://u:***@10.0.0.1'],
  ['postgres://u:two more words@db is down', 'postgres://u:***@db is down'],
  ['password="a \\" b" host=db', 'password="***" host=db'],
  ["PGPASSWORD='a b' psql", "PGPASSWORD='***' psql"],
  ['"run password=\\"a b\\""', '"run password=\\"***\\""'],
  ['password=a\\ b c', 'password=*** c'],
  ['password=$x', 'password=***'],
  ['password=$Ecret!', 'password=***'],
  ['password=*x', 'password=***'],
  ['{"password":"a b"}', '{"password":"***"}'],
  ['curl -s -u ann:abc api.invalid', 'curl -s -u ann:*** api.invalid'],
  ['postgres://db?password=abc&ssl=1', 'postgres://db?password=***&ssl=1'],
  [`key crk_${'a'.repeat(43)}`, 'key crk_***'],
])('%s is redacted', (text, expected) => {
  expect(redact(text)).toBe(expected)
})

test.each([
  'http://host:7410/v1/tasks/a@17',
  'http://[::1]:7410/#a@17',
  'etcd://user:password@host',
  'token=$TOKEN',
  'password="$DB_PASSWORD"',
  'token=$(cat file)',
  'https://$TOKEN@git.invalid',
  'postgres://app:$PASSWORD@db',
  'postgres://app@db:5432/jobs',
  'http://host:7410/v1/tasks/ann@example.com',
  'http://host:7410 rejected ann@example.com',
  'http://host: no mail for ann@example.com',
])('%s is not a secret', text => {
  expect(redact(text)).toBe(text)
})

test.each<[string, () => unknown]>([
  ['http.url', () => createNode({ store: 'memory', http: { listen: '127.0.0.1:0', url: SECRET_URL } })],
  [
    'a long password',
    () => createNode({ store: 'memory', http: `https://ops:${'hunter2'.repeat(30)}@jobs.invalid` }),
  ],
  ['join', () => createNode({ store: 'memory', listen: '127.0.0.1:0', join: [SECRET_URL] })],
  ['a URL in place of the options', () => createNode(SECRET_URL as never)],
  ['a nested secret', () => createNode({ store: 'memory', mesh: [{ secret: 'hunter2' }] as never })],
  ['the URL of a client', () => createHttpClient({ url: [SECRET_URL], token: '' })],
  ['a webhook without a scheme', () => parseAlertOptions({ url: 'hooks.invalid/services/hunter2' })],
])('the error for %s hides the secret', async (_, act) => {
  const error = await Promise.resolve()
    .then(act)
    .catch(error => error)
  expect(error).toMatchObject({ code: 'INVALID' })
  expect(inspect(error)).not.toContain('hunter2')
})

test.each([
  `install-service --print --http-url ${SECRET_URL}`,
  'install-service --print --join ops:hunter2@jobs.invalid',
  'install-service --print --listen 127.0.0.1 --advertise ops:hunter2@jobs.invalid',
  'install-service --print --http ops:hunter2@jobs.invalid:1',
  `install-service --print --commands ${SECRET_URL}`,
  `install-service --print --encryption-keys ${'hunter2'.repeat(6)}=`,
  'ls --url ops:hunter2@jobs.invalid',
  'ls --token=hunter2',
  `ls --store=${SECRET_URL}`,
])('carillon %s is rejected without showing the secret', async line => {
  const { code, out, err } = await carillon(line.split(' '))
  expect(out + err).not.toContain('hunter2')
  expect(code).toBe(2)
})

test.each([
  'git pull https://hunter2@git.invalid',
  'psql postgres://u:12/hunter2@db',
  'psql "postgres://u:my hunter2@db"',
  'sync --password="hunter2"',
  'sync --password=$hunter2',
])('install-service does not write the command %s into a unit', async command => {
  const { code, out, err } = await carillon(['install-service', '--print', '--commands', command])
  expect(out + err).not.toContain('hunter2')
  expect(err).toContain('--commands contains a password or a token')
  expect(code).toBe(2)
})

test("a webhook's credentials are sent as Basic authentication, and no error or log shows a password", async () => {
  const received: unknown[] = []
  const hook = createServer((request, response) => {
    received.push([request.url, request.headers.authorization])
    response.writeHead(500, { connection: 'close' }).end()
  }).listen(0, '127.0.0.1')
  await once(hook, 'listening')
  onTestFinished(() => void hook.close())
  const host = `127.0.0.1:${(hook.address() as AddressInfo).port}`
  const log = vi.fn()
  const node = await createNode({
    store: 'memory',
    log,
    handlers: { sync: () => Promise.reject(new Error(SECRET_URL)) },
  })
  onTestFinished(() => node.close())
  await node.alerts.set('ops', { url: `http://ops:a%40b%@${host}/path`, on: ['dead'] })
  await expect(node.alerts.test('ops')).rejects.toThrow(`http://${host} answered with HTTP 500`)
  expect(received).toEqual([['/path', `Basic ${btoa('ops:a@b%')}`]])
  await node.schedule({ name: 'sync', retry: false })
  await expect.poll(() => log.mock.calls.join()).toContain('https://ops:***@jobs.invalid')
})

test('a restore or an import without the necessary role changes nothing', async () => {
  const [source, target] = [await realNode({ mail: () => 1 }), await realNode({ mail: () => 1 })]
  await source.node.schedule({ id: 'digest', name: 'mail', after: '1d' })
  await (await source.node.schedule({ name: 'mail' })).result()
  const backup = `${fileOf('')}.backup`
  await expect.poll(async () => (await source.cli('backup', backup)).out).toContain('1 past run')
  const keyOf = async (role: string): Promise<string[]> => {
    const { out } = await target.cli('keys', 'add', role, '--role', role, '--json')
    return ['--token-file', fileOf(JSON.parse(out).key)]
  }
  const [worker, operator] = [await keyOf('worker'), await keyOf('operator')]
  const exported = fileOf((await source.cli('export')).out)
  expect((await target.cli('schedule', '--file', exported, ...worker)).err).toMatch(
    /Nothing was changed.*operator/,
  )
  expect((await target.cli('restore', backup, ...operator)).err).toMatch(/admin.*--without-history/)
  expect(await target.node.task('digest')).toBeNull()
  expect((await target.cli('restore', backup, '--without-history', ...operator)).out).toContain(
    'restored 1 task',
  )
})

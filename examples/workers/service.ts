/** An HTTP service that executes runs. Services in other languages verify the signature the same way. */

import { createHmac, timingSafeEqual } from 'node:crypto'
import { createServer, type IncomingHttpHeaders, type Server } from 'node:http'

const OLDEST_S = 300

export function countingService(secret: string): Server {
  return createServer(async (request, response) => {
    const chunks: Buffer[] = []
    for await (const chunk of request) chunks.push(chunk as Buffer)
    const body = Buffer.concat(chunks).toString()
    if (!isSigned(request.headers, body, secret)) return response.writeHead(401).end('invalid signature')
    const { words } = JSON.parse(body) as { words: string }
    response.writeHead(200, { 'content-type': 'application/json' })
    response.end(JSON.stringify({ count: words.split(' ').length }))
  })
}

function isSigned(headers: IncomingHttpHeaders, body: string, secret: string): boolean {
  const [, at = '', mac = ''] = /^t=(\d+),v1=(\w+)$/.exec(String(headers['carillon-signature'])) ?? []
  const signed = `${at}\n${headers['idempotency-key']}\n${headers['carillon-fence'] ?? ''}\n${body}`
  const wanted = createHmac('sha256', secret).update(signed).digest('hex')
  const isFresh = Math.abs(Date.now() / 1000 - Number(at)) < OLDEST_S
  return isFresh && mac.length === wanted.length && timingSafeEqual(Buffer.from(mac), Buffer.from(wanted))
}

/** A child process that opens many HTTP event streams and reports the delivery latency of the events. */

import { connect } from 'node:net'

const [url, token, count] = process.argv.slice(2) as [string, string, string]
const { hostname, port } = new URL(url)
const times: number[] = []
let begun = 0

function listen(): void {
  const socket = connect(Number(port), hostname)
  socket.write(
    `GET /v1/events?types=run HTTP/1.1\r\nHost: ${hostname}\r\nAuthorization: Bearer ${token}\r\n\r\n`,
  )
  let isWatching = false
  socket.on('data', bytes => {
    if (!isWatching) {
      isWatching = true
      if (++begun === Number(count)) process.send?.('all watch')
      return
    }
    const text = bytes.toString('latin1')
    const now = Date.now()
    for (let at = text.indexOf('"at":'); at >= 0; at = text.indexOf('"at":', at + 5))
      times.push(now - Number.parseInt(text.slice(at + 5), 10))
  })
  socket.on('error', error => console.error(error.message))
}

for (let i = 0; i < Number(count); i++) {
  listen()
  if (i % 50 === 49) await new Promise(resolve => setTimeout(resolve, 20))
}
process.on('message', () =>
  process.send?.({ times: times.filter((_, i) => i % 97 === 0), count: times.length }),
)
process.on('disconnect', () => process.exit())

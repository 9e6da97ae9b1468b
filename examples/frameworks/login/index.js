// Replace this with your app's login. It accepts the user "admin" with ADMIN_PASSWORD, using Basic authentication.

import { createHash, timingSafeEqual } from 'node:crypto'

const hash = text => createHash('sha256').update(text).digest()

export const CHALLENGE = { 'www-authenticate': 'Basic realm="example"' }

export function userOf(authorization) {
  const password = process.env.ADMIN_PASSWORD
  if (!password || !authorization) return undefined
  const wanted = `Basic ${Buffer.from(`admin:${password}`).toString('base64')}`
  return timingSafeEqual(hash(authorization), hash(wanted)) ? { name: 'admin', role: 'admin' } : undefined
}

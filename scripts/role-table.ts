/** Generates the role table in docs/http.md from the routes. Run it after adding a route or changing a role. */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROLES } from '../src/http/contract.ts'
import { ROUTES } from '../src/http/routes.ts'

const HEADER = '| minimum role | requests |\n|---|---|\n'

export function roleTable(): string {
  const rows = ['anyone', ...ROLES].map(each => {
    const requests = ROUTES.flatMap(({ at, role, elevated }) => {
      if (elevated?.role === each) return `\`${at}\` ${elevated.condition}`
      return role === each ? `\`${at}\`` : []
    })
    return `| ${each} | ${requests.join('<br>')} |\n`
  })
  return HEADER + rows.join('')
}

if (import.meta.main) {
  const path = join(import.meta.dirname, '..', 'docs', 'http.md')
  writeFileSync(path, readFileSync(path, 'utf8').replace(/^\| minimum role .*\n(?:\|.*\n)*/m, roleTable))
}

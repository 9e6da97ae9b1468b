/** What who looks at the page may do: a button that its token does not allow is not there. */

import { type ComponentChildren, createContext, type JSX } from 'preact'
import { useContext } from 'preact/hooks'
import { ROLES, type Role } from '../src/api/contracts/access.ts'
import { useLoaded, useMesh } from './mesh.ts'

/** Until the node has said it, nobody may more than look. */
const RoleContext = createContext<Role>('viewer')

/** `needs`: the least role that may, as in the list of routes. */
export function useMay(needs: Role): boolean {
  return ROLES.indexOf(useContext(RoleContext)) >= ROLES.indexOf(needs)
}

export function Signed({ children }: { children: ComponentChildren }): JSX.Element {
  const mesh = useMesh()
  const { value, error } = useLoaded('caller', signal => mesh.calls.caller({ signal }), 60_000)
  // A node of an earlier version does not tell: it refuses what is not allowed.
  const role = value?.role ?? (error?.code === 'NOT_FOUND' ? 'admin' : 'viewer')
  return <RoleContext.Provider value={role}>{children}</RoleContext.Provider>
}

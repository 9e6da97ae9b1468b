/** Provides the user's role, so that views can hide the actions that it does not permit. */

import { type ComponentChildren, createContext, type JSX } from 'preact'
import { useContext } from 'preact/hooks'
import { ROLES, type Role } from '../../src/api/contracts/access.ts'
import { useLoaded, useMesh } from './mesh.ts'

/** Holds the user's role. It defaults to the read-only `viewer` until the node reports the real role. */
const RoleContext = createContext<Role>('viewer')

/** Returns true if the user has at least this role. Pass the role that the HTTP route requires. */
export function useHasRole(needs: Role): boolean {
  return ROLES.indexOf(useContext(RoleContext)) >= ROLES.indexOf(needs)
}

export function RoleProvider({ children }: { children: ComponentChildren }): JSX.Element {
  const mesh = useMesh()
  const { value } = useLoaded('caller', signal => mesh.calls.caller({ signal }), 60_000)
  const role = value?.role ?? 'viewer'
  return <RoleContext.Provider value={role}>{children}</RoleContext.Provider>
}

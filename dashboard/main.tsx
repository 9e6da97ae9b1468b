/** The dashboard's entry point and layout: sign-in, navigation and connection status. */

import { type JSX, render } from 'preact'
import { useEffect, useMemo, useState } from 'preact/hooks'
import type { StatusView } from '../src/model/task/views.ts'
import type { MeshEvent } from '../src/model/wire/events.ts'
import { useAutoReload } from './data/auto-reload.ts'
import {
  CONNECTION_KEY,
  errorOf,
  isConnectivityError,
  Mesh,
  MeshContext,
  useDisconnectedSince,
  useLoaded,
  useMesh,
} from './data/mesh.ts'
import { RoleProvider } from './data/role.tsx'
import { BASE_URL, IS_MOUNTED_IN_APP, SIGN_IN_METHOD } from './data/served.ts'
import { endSession, onSessionEnd, requestTokenFromTabs, startSession, storedToken } from './data/session.ts'
import { ForecastPage } from './forecast-view.tsx'
import { MeshPage } from './mesh/mesh-view.tsx'
import { Overview } from './overview/overview.tsx'
import { BellLogo } from './parts/bell.tsx'
import { BROWSER_ZONE, nodeText, setNodeNames, timeWithSecondsText } from './parts/format.ts'
import { NotificationProvider } from './parts/parts.tsx'
import { hrefOf, type Route } from './route.ts'
import { Runs } from './runs/runs.tsx'
import { SignIn, SignInToAppNotice } from './sign-in.tsx'
import { Task } from './task/task.tsx'
import { TaskForm } from './task/task-form.tsx'
import { Tasks } from './tasks/tasks.tsx'
import { goTo, useRoute } from './use-route.ts'
import { useScrollPosition } from './use-scroll-position.ts'

const VIEWS: readonly {
  readonly view: string
  readonly title: string
  /** The parent view, for a view that has no navigation link of its own. */
  readonly within?: string
  readonly show: (place: Route) => JSX.Element
}[] = [
  { view: '', title: 'Overview', show: () => <Overview /> },
  {
    view: 'tasks',
    title: 'Tasks',
    show: place =>
      place.id === undefined ? (
        <Tasks place={place} />
      ) : (
        <Task
          key={place.id}
          id={place.id}
          chosen={place.query.run}
          at={place.query.at}
          ended={place.query.ended}
        />
      ),
  },
  {
    view: 'schedule',
    title: 'Schedule',
    within: 'tasks',
    show: ({ id }) => <TaskForm key={id} id={id} />,
  },
  { view: 'forecast', title: 'Forecast', show: () => <ForecastPage /> },
  { view: 'runs', title: 'Runs', show: place => <Runs place={place} /> },
  { view: 'mesh', title: 'Mesh', show: () => <MeshPage /> },
]

/** The placeholder token that is used when the host application authenticates the user. */
const APP_SESSION_TOKEN = ''
/**
 * A new tab asks the other open dashboard tabs for their token. This is how long it still accepts a late reply after it
 * has shown the sign-in form.
 */
const TOKEN_FROM_TAB_TIMEOUT_MS = 5000

function App({ first }: { first: string | undefined }): JSX.Element {
  const [token, setToken] = useState(first)
  const [why, setWhy] = useState('')
  const mesh = useMemo(
    () => (token === undefined ? undefined : new Mesh(BASE_URL, token || undefined, IS_MOUNTED_IN_APP)),
    [token],
  )
  useEffect(() => {
    void mesh?.watch()
    return () => mesh?.stop()
  }, [mesh])
  useEffect(() => {
    if (first !== undefined || SIGN_IN_METHOD === 'app') return
    void requestTokenFromTabs(TOKEN_FROM_TAB_TIMEOUT_MS).then(late => {
      if (late !== undefined) setToken(late)
    })
  }, [first])
  useEffect(() => {
    if (!token) return undefined
    return onSessionEnd(() => {
      setWhy('You were signed out in another tab.')
      setToken(undefined)
    })
  }, [token])
  if (mesh === undefined && SIGN_IN_METHOD === 'app') return <SignInToAppNotice />
  if (mesh === undefined) {
    const signedIn = (given: string): void => {
      startSession(given)
      setToken(given)
    }
    return <SignIn why={why} signedIn={signedIn} />
  }
  const signOut = (reason = ''): void => {
    endSession()
    setWhy(reason)
    setToken(undefined)
  }
  return (
    <MeshContext.Provider value={mesh}>
      <RoleProvider>
        <NotificationProvider>
          <Layout signOut={signOut} />
        </NotificationProvider>
      </RoleProvider>
    </MeshContext.Provider>
  )
}

function Layout({ signOut }: { signOut: (why?: string) => void }): JSX.Element {
  const place = useRoute()
  const current = VIEWS.find(({ view }) => view === place.view) ?? VIEWS[0]
  const silentSince = useDisconnectedSince()
  const mesh = useMesh()
  const isMemberEvent = ({ type }: MeshEvent): boolean => type === 'member'
  const { value: status } = useLoaded('names', signal => mesh.calls.status({ signal }), 60_000, isMemberEvent)
  setNodeNames(status?.mesh)
  useAutoReload(place)
  useEffect(() => {
    document.title = `${place.id ?? current?.title}, Carillon`
  }, [place.id, current])
  useScrollPosition(place)
  useEffect(() => {
    addEventListener('keydown', onSearchShortcut)
    return () => removeEventListener('keydown', onSearchShortcut)
  }, [])
  return (
    <>
      <button type="button" class="skip" onClick={() => document.getElementById('content')?.focus()}>
        Skip to content
      </button>
      <header class="frame">
        <a class="name" href={hrefOf('')}>
          <BellLogo /> Carillon
        </a>
        <nav aria-label="Views">
          {VIEWS.filter(({ within }) => within === undefined).map(({ view, title }) => (
            <a
              key={view}
              href={hrefOf(view)}
              aria-current={view === (current?.within ?? current?.view) ? 'page' : undefined}
            >
              {title}
            </a>
          ))}
        </nav>
        <ConnectionStatus signOut={signOut} />
        <span class="zone">Times in {BROWSER_ZONE}</span>
        {SIGN_IN_METHOD !== 'app' && (
          <button type="button" class="quiet" onClick={() => signOut()}>
            Sign out
          </button>
        )}
      </header>
      {silentSince !== undefined && (
        <p class="as-of" role="alert">
          No response since {timeWithSecondsText(silentSince)}. The dashboard shows the last known data and
          reconnects automatically.
        </p>
      )}
      <div id="content" tabIndex={-1}>
        {current?.show(place)}
      </div>
    </>
  )
}

/** The `/` key focuses the view's search box, or else opens the task search. */
function onSearchShortcut(event: KeyboardEvent): void {
  const isTyping =
    event.target instanceof Element && event.target.closest('input, textarea, select, dialog') !== null
  if (event.key !== '/' || isTyping || event.ctrlKey || event.metaKey || event.altKey) return
  event.preventDefault()
  const field = document.getElementById('find')
  if (field !== null) return field.focus()
  goTo(hrefOf('tasks'))
  // Wait for the task list to render.
  setTimeout(() => document.getElementById('find')?.focus(), 50)
}

/** The second click of a double click must not repeat an action, or hit the button that has replaced the first. */
function ignoreRepeatedClick(event: MouseEvent): void {
  if (event.detail < 2 || (event.target as Element).closest('button') === null) return
  event.preventDefault()
  event.stopPropagation()
}

function ConnectionStatus({ signOut }: { signOut: (why: string) => void }): JSX.Element {
  const mesh = useMesh()
  const silentSince = useDisconnectedSince()
  const { error } = useLoaded(CONNECTION_KEY, signal => mesh.calls.caller({ signal }), 3000)
  const isSilent = error !== undefined && isConnectivityError(error)
  useEffect(() => mesh.setDisconnected(isSilent), [mesh, isSilent])
  // The key includes the URL, so the node's name is reloaded within seconds of a failover.
  const { value: status } = useLoaded(`node ${mesh.url}`, signal => mesh.calls.status({ signal }), 60_000)
  const isUnauthorized = error?.code === 'UNAUTHORIZED'
  useEffect(() => {
    if (!isUnauthorized) return undefined
    // The node that the dashboard failed over to rejects the token. The token may be valid only on the original node,
    // so wait for that node to return instead of signing out.
    if (mesh.url !== BASE_URL) return mesh.disableFailover()
    // Delay the sign-out, because a node that has just lost its peers may not know the token yet.
    const timer = setTimeout(() => signOut('The token is no longer valid. Sign in again.'), 6000)
    return () => clearTimeout(timer)
  }, [isUnauthorized])
  if (silentSince !== undefined || isUnauthorized) {
    return (
      <span class="live off" role="status">
        disconnected, retrying
      </span>
    )
  }
  const node = status === undefined ? undefined : connectedNodeName(status)
  const isFailedOver = mesh.url !== BASE_URL
  return (
    <span class="live" role="status">
      {node === undefined ? 'connecting' : 'connected to '}
      {isFailedOver ? <a href={`${mesh.url}/${location.hash}`}>{node}</a> : node}
      {isFailedOver && node !== undefined && ' (failover)'}
    </span>
  )
}

function connectedNodeName({ mesh, store, name }: StatusView): string {
  const own = mesh?.stores.find(each => each.store === store)
  return own === undefined ? (name ?? store.slice(0, 8)) : nodeText(own.node)
}

/**
 * Checks whether the user is signed in to the application that hosts the dashboard. Returns the placeholder token, or
 * undefined if the application rejects the user. Other errors are left to the views, which show them and retry.
 */
function authenticateViaApp(): Promise<string | undefined> {
  return new Mesh(BASE_URL, undefined).calls.caller().then(
    () => APP_SESSION_TOKEN,
    error => (errorOf(error).code === 'UNAUTHORIZED' ? undefined : APP_SESSION_TOKEN),
  )
}

const root = document.getElementById('page')
if (root !== null) {
  const first =
    SIGN_IN_METHOD === 'app' ? await authenticateViaApp() : (storedToken() ?? (await requestTokenFromTabs()))
  addEventListener('click', ignoreRepeatedClick, { capture: true })
  root.replaceChildren()
  render(<App first={first} />, root)
  document.documentElement.dataset.ready = ''
}

/** The sign-in form. It is structured like a login form so that password managers can store the token. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { errorOf, Mesh } from './data/mesh.ts'
import { BASE_URL, SIGN_IN_METHOD } from './data/served.ts'
import { BellLogo } from './parts/bell.tsx'

/** Hints on where to find the token. A node that uses a database has no token file. */
const TOKEN_HINTS = {
  file: (
    <>
      The token is in the node's data directory: <code>cat carillon-data/TOKEN</code>.
    </>
  ),
  given: (
    <>
      Use the token that the node was started with: <code>CARILLON_TOKEN</code> or the <code>http.token</code>{' '}
      option. If neither is set, set one and restart the node.
    </>
  ),
  mounted: (
    <>
      Use the token that the application was started with: <code>CARILLON_TOKEN</code> or the{' '}
      <code>token</code> option of <code>node.dashboard()</code>. If neither is set, set one and restart the
      application.
    </>
  ),
}

/** Replaces the form when the host application handles authentication. */
export function SignInToAppNotice(): JSX.Element {
  return (
    <main class="sign-in">
      <form>
        <h1>
          <BellLogo /> Carillon
        </h1>
        <p role="alert">Access denied. Sign in to the application, then reload this page.</p>
      </form>
    </main>
  )
}

export function SignIn({ why, signedIn }: { why: string; signedIn: (token: string) => void }): JSX.Element {
  const [problem, setProblem] = useState(why)
  const [isBusy, setBusy] = useState(false)
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    const token = String(new FormData(event.currentTarget as HTMLFormElement).get('token')).trim()
    if (token === '') return setProblem('Type or paste the token first.')
    setBusy(true)
    try {
      await new Mesh(BASE_URL, token).calls.status()
      signedIn(token)
    } catch (error) {
      const { code, message } = errorOf(error)
      setProblem(code === 'UNAUTHORIZED' ? 'The token or access key is not valid.' : message)
    }
    setBusy(false)
  }
  return (
    <main class="sign-in">
      <form onSubmit={event => void submit(event)}>
        <h1>
          <BellLogo /> Carillon
        </h1>
        {/* Password managers need a user name under which to store the token. */}
        <input
          class="unseen"
          name="username"
          value="carillon"
          autocomplete="username"
          tabIndex={-1}
          aria-hidden="true"
          readOnly
        />
        <label for="token">Token or access key</label>
        <input
          id="token"
          name="token"
          type="password"
          autocomplete="current-password"
          autofocus
          required
          aria-describedby="where problem"
        />
        <p id="problem" class="bad" role="alert">
          {problem}
        </p>
        <button type="submit" class="main" aria-busy={isBusy}>
          Sign in
        </button>
        <p id="where" class="soft">
          {SIGN_IN_METHOD !== 'app' && TOKEN_HINTS[SIGN_IN_METHOD]} To create a personal access key, run{' '}
          <code>carillon keys add</code>.
        </p>
      </form>
    </main>
  )
}

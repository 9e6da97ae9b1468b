/** A form that opens the explanation of whether a task ran, or will run, at a chosen time. */

import type { JSX } from 'preact'
import { hrefOf } from '../route.ts'
import { goTo } from '../use-route.ts'

export function ExplainTimeForm({ id }: { id: string }): JSX.Element {
  const onSubmit = (event: SubmitEvent): void => {
    event.preventDefault()
    const at = new Date(String(new FormData(event.currentTarget as HTMLFormElement).get('at'))).getTime()
    if (Number.isFinite(at)) goTo(hrefOf('tasks', id, { at: String(at) }))
  }
  return (
    <details>
      <summary>Explain another time</summary>
      <form class="another" onSubmit={onSubmit}>
        <label>
          Date and time
          <input type="datetime-local" name="at" step={1} required />
        </label>
        <button type="submit">Explain</button>
      </form>
    </details>
  )
}

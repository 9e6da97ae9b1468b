/** Modal dialogs based on the native `<dialog>`, which traps focus and closes on Escape. */

import type { ComponentChildren, JSX } from 'preact'
import { useLayoutEffect, useRef, useState } from 'preact/hooks'
import type { Role } from '../../src/api/contracts/access.ts'
import { errorOf } from '../data/mesh.ts'
import { messageWithLabel } from './format.ts'
import { CallButton, useNotify } from './parts.tsx'

export function Dialog({
  title,
  closed,
  children,
}: {
  title: string
  closed: () => void
  children: ComponentChildren
}): JSX.Element {
  const element = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const [dialog, opener] = [
      element.current as HTMLDialogElement,
      document.activeElement as HTMLElement | null,
    ]
    dialog.showModal()
    // The last button closes the dialog. A stray Enter must not confirm an action.
    if (document.activeElement instanceof HTMLButtonElement)
      [...dialog.querySelectorAll('button')].at(-1)?.focus()
    // The opener can take the focus only after the dialog has left the page.
    return () => queueMicrotask(() => opener?.focus())
  }, [])
  return (
    <dialog ref={element} onClose={closed} aria-labelledby="dialog-title">
      <h2 id="dialog-title">{title}</h2>
      {children}
    </dialog>
  )
}

interface ConfirmProps {
  title: string
  /** The label of the confirming button. */
  action: string
  /** The minimum role that the action requires. */
  needs: Role
  call: () => Promise<unknown>
  /** The notification to show after the call succeeds. */
  done: string
  then: () => void
  closed: () => void
  children: ComponentChildren
}

/** Asks for confirmation before an API call. The dialog stays open if the call fails. */
export function ConfirmDialog({
  title,
  action,
  then,
  closed,
  children,
  ...button
}: ConfirmProps): JSX.Element {
  const succeeded = (): void => {
    closed()
    then()
  }
  return (
    <Dialog title={title} closed={closed}>
      <p>{children}</p>
      <div class="acts">
        <CallButton {...button} class="main" then={succeeded}>
          {action}
        </CallButton>
        <button type="button" onClick={closed}>
          Close
        </button>
      </div>
    </Dialog>
  )
}

/** The trimmed values of a form's fields, by name. An empty field is undefined. */
export type FormFields = Readonly<Record<string, string | undefined>>

interface FormProps extends Pick<ConfirmProps, 'action' | 'closed' | 'children'> {
  /** Makes the API call, and returns the notification to show. */
  submit: (fields: FormFields) => Promise<string>
  then?: () => void
  isDisabled?: boolean
}

export function FormDialog({ title, ...form }: FormProps & { title: string }): JSX.Element {
  return (
    <Dialog title={title} closed={form.closed}>
      <CallForm {...form} />
    </Dialog>
  )
}

/** Asks for the arguments of an API call. If the call fails, the form stays open and shows the error. */
export function CallForm({
  action,
  submit,
  then,
  isDisabled = false,
  closed,
  children,
}: FormProps): JSX.Element {
  const notify = useNotify()
  const [problem, setProblem] = useState('')
  const [isBusy, setBusy] = useState(false)
  const submitted = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault()
    if (isBusy || isDisabled) return
    const form = event.currentTarget as HTMLFormElement
    const fields = [...new FormData(form)]
    setBusy(true)
    try {
      notify(
        await submit(
          Object.fromEntries(fields.map(([name, value]) => [name, String(value).trim() || undefined])),
        ),
      )
      closed()
      then?.()
    } catch (error) {
      const cause = errorOf(error)
      const input = form.elements.namedItem(cause.field ?? '') as HTMLInputElement | null
      const label = input?.labels?.[0]?.firstChild?.textContent
      setProblem(label == null ? cause.message : messageWithLabel(cause, label))
    }
    setBusy(false)
  }
  return (
    <form class="fields" onSubmit={event => void submitted(event)}>
      {children}
      <p class="bad" role="alert">
        {problem}
      </p>
      <div class="acts">
        <button type="submit" class="main" aria-busy={isBusy} disabled={isDisabled}>
          {action}
        </button>
        <button type="button" onClick={closed}>
          Close
        </button>
      </div>
    </form>
  )
}

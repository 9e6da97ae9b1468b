/** Modal dialogs based on the native `<dialog>`, which traps focus and closes on Escape. */

import type { ComponentChildren, JSX } from 'preact'
import { useEffect, useRef } from 'preact/hooks'
import type { Role } from '../src/api/contracts/access.ts'
import { CallButton } from './parts.tsx'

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
  useEffect(() => element.current?.showModal(), [])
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

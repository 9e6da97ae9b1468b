/** Cards for the issues that need an operator. Each shows the problem, its cause and buttons for the remedy. */

import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { useMesh } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'
import { ConfirmDialog } from '../parts/dialog.tsx'
import { OutcomeIcon } from '../parts/marks.tsx'
import { CallButton } from '../parts/parts.tsx'
import { hrefOf } from '../route.ts'
import { BulkButton } from '../tasks/bulk-dialog.tsx'
import type { Issue } from './issues.ts'

export function IssueList({
  needs,
  isHere = () => false,
  again,
}: {
  needs: readonly Issue[]
  /** Returns true for the current view, so that a card does not link to the view that shows it. */
  isHere?: (view: string) => boolean
  again: () => void
}): JSX.Element | null {
  if (needs.length === 0) return null
  return (
    <ul class="needs" aria-label="Issues">
      {needs.map(need => (
        <IssueCard key={need.key} need={need} isHere={isHere} again={again} />
      ))}
    </ul>
  )
}

function IssueCard({
  need,
  isHere,
  again,
}: {
  need: Issue
  isHere: (view: string) => boolean
  again: () => void
}): JSX.Element {
  const mesh = useMesh()
  const { title, reason, retry, retryAll, pause, see, isBad, forget, end, isFreeze } = need
  return (
    <li class="need">
      <OutcomeIcon outcome={isBad ? 'failed' : 'late'} word={isBad ? 'error:' : 'warning:'} />
      <div>
        <h2>{title}</h2>
        <p>{reason}</p>
      </div>
      <div class="do">
        {see !== undefined && !isHere(see.view) && (
          <a class="button main" href={hrefOf(see.view, see.id, see.query)}>
            Details
          </a>
        )}
        {end !== undefined && (
          <CallButton needs="worker" call={() => mesh.calls.cancel(end)} done="Run cancelled" then={again}>
            Cancel run
          </CallButton>
        )}
        {isFreeze === true && (
          <CallButton needs="operator" call={() => mesh.calls.thaw()} done="Freeze ended" then={again}>
            End freeze
          </CallButton>
        )}
        {pause !== undefined && (
          <CallButton
            needs="operator"
            call={() => mesh.calls.resumeQueue(pause.name, { tenant: pause.tenant ?? undefined })}
            done={`Queue ${pause.name} resumed`}
            then={again}
          >
            Resume
          </CallButton>
        )}
        {retry !== undefined && (
          <CallButton needs="operator" call={() => mesh.calls.retry(retry)} done="Run retried" then={again}>
            Retry
          </CallButton>
        )}
        {retryAll !== undefined && (
          <BulkButton action="retry" filter={retryAll}>
            Retry all
          </BulkButton>
        )}
        {forget !== undefined && isHere('mesh') && (
          <ForgetNodeButton store={forget} title={title} again={again} />
        )}
      </div>
    </li>
  )
}

function ForgetNodeButton({
  store,
  title,
  again,
}: {
  store: string
  title: string
  again: () => void
}): JSX.Element | null {
  const { calls } = useMesh()
  const isAdmin = useHasRole('admin')
  const [isConfirming, setConfirming] = useState(false)
  if (!isAdmin) return null
  const close = (): void => setConfirming(false)
  return (
    <>
      <button type="button" onClick={() => setConfirming(true)}>
        Forget node
      </button>
      {isConfirming && (
        <ConfirmDialog
          title="Forget this node permanently?"
          action="Forget node"
          needs="admin"
          call={() => calls.forget(store)}
          done="Node removed. Its replicas are being rebuilt on other nodes."
          then={again}
          closed={close}
        >
          {title}. Forgetting the node removes it from the mesh and rebuilds its replicas on other nodes.
          Tasks stored only on this node are lost.
        </ConfirmDialog>
      )}
    </>
  )
}

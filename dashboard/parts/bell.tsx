import type { JSX } from 'preact'

export function BellLogo(): JSX.Element {
  return (
    <svg class="bell" width="18" height="18" viewBox="0 0 18 18" aria-hidden="true">
      <path d="M9 1.6v2M3.4 13.2c1.3-1.5 1.5-3 1.5-5.2a4.1 4.1 0 0 1 8.2 0c0 2.2.2 3.7 1.5 5.2zM7.4 15.8a1.7 1.7 0 0 0 3.2 0" />
    </svg>
  )
}

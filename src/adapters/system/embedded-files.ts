/**
 * An application's bundler copies only imported modules, so a bundle lacks the thread files and the dashboard. The
 * package therefore has a module with embedded copies of those files. Nothing is embedded in a source checkout, and
 * scripts/package/embedded.ts replaces this module during the build.
 */

export interface EmbeddedFiles {
  /** Returns a self-contained script that runs `program`. The script resolves installed packages from `baseUrl`. */
  script(program: string, baseUrl: string): string
  /** Returns the dashboard's HTML. */
  dashboard(): string
}

/** The embedded files, if the current thread was started from them. */
export const runningFrom: EmbeddedFiles | undefined = undefined

export async function loadEmbeddedFiles(): Promise<EmbeddedFiles | undefined> {
  return runningFrom
}

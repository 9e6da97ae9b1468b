// Next.js calls this when the server starts, so tasks run even before the first request.
export async function register() {
  if (process.env.NEXT_RUNTIME === 'nodejs') await (await import('./node')).start()
}

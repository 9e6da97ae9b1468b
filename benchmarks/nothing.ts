/** An empty handler, so that the workers benchmark measures only the dispatch overhead. */
export default async function nothing(): Promise<void> {}

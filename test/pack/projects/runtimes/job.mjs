export default run => {
  if (run.payload === 'spin') for (;;);
  if (run.payload === 'exit') process.exit(3)
  if (run.payload === 'retain') globalThis.cache = Buffer.alloc(120e6, 1)
  return run.payload
}

/**
 * Preload with `node --import` to make a child process shut down when its parent exits or sends a message. On Windows,
 * a signal would kill the process without calling its listeners.
 */

for (const event of ['disconnect', 'message'])
  process.on(event, () => process.emit('SIGTERM', 'SIGTERM') || process.kill(process.pid))
// The IPC channel must not keep the process alive.
process.channel?.unref()

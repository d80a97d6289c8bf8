// Package ctxvalue groups the context values that have no single owner, because packages of several layers set or read
// them. Any other context value has an unexported key in the package that owns it, as the metadata has in eventstore.
//
// Package aggregate imports these packages, so they never reach it or pgx. Add a context value only for what must pass
// through user code, and otherwise use an argument.
//
//   - tenancy: the tenant of a context or an event, and the stored forms of its names.
//   - joined: the application's transaction.
//   - keydetail: details of an idempotent request, and the attempt of a retried function.
//   - stage: a command's route, and a local step's link to its saga.
//   - prefetch: the reads of Preload.
//   - covered: what a command's handler has written or decided on, on its way to the token of the reply.
//   - readtoken: the consistency tokens of an HTTP request, on their way to its reads.
//   - origin: the key, caller and precondition of an HTTP request, on their way to the writes of its handler.
//   - replay: the replay mark.
//   - copies: the streams that a projection's handler reads, for erasures and deletions.
//   - brokerstatus: a broker subscription's kind of reader and failures.
package ctxvalue

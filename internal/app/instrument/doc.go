// Package instrument connects components to package telemetry without importing OpenTelemetry.
//
// Workers find the [Hooks] of their App in the [Env] of their context. The store and repositories find them in their
// observer. A call that is not given an App, such as a token wait, looks among the open Apps: by store with [OfStore],
// or by bus with [ForBus]. If the call could belong to several Apps, it reports to none.
//
// Two packages below it attach tools to an App. None of the three imports a worker, ops or app.
//
//   - attach: the values that an App and package telemetry exchange.
//   - appview: an App as packages console and daybooktest see it.
package instrument

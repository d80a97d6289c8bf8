// Package checks groups the tests of the whole module.
//
// These packages may import anything. No package of the library imports them.
//
//   - archtest: the structure of the module.
//   - docs: the manual.
//   - figures: the published figures.
//   - eventstoretest: the conformance suite of the PostgreSQL and memory stores.
//   - snapshottest: the same for their snapshots.
//   - e2e: features, through App.
//   - tenants: tenants and shards, through App.
//   - laws: the seven laws, on generated programs.
//   - operations: each feature under each operation on stored data.
//   - choices: the results and the cost of each choice.
//   - linearizability: concurrent commands against a sequential model.
//   - boundaries: consistency boundaries and unique keys.
//   - valuetest: common Go values in every place that stores them.
//   - catchup: running projections until they have applied a write, for tests and benchmarks.
//   - kits: how the work of the test kits grows.
//   - release: the documented programs of the latest release, and the upgrades from every release.
package checks

// Package choices tests that no ordinary choice makes an App wrong or, without saying so, slow.
//
// One seeded workload runs under each choice and each pair of choices. Its results must equal a model's. Its commits,
// statements and plans per command must stay near those of a default App, unless the choice is known to turn a speed-up
// off and the App has named the cause.
//
// The tests assert counts, never times. Three rules keep a slow machine from failing them:
//
//   - The callers of a burst decide together, and no statement is sent until all of them wait.
//   - A round trip counts once per round, however often it is repeated with the same arguments. That leaves out polling.
//   - A choice's best round is compared with the default's median round. New connections and background work add to some
//     rounds, whereas a lost speed-up adds to all.
package choices

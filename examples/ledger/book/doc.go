// Package book executes the ledger's use cases. Posting an entry changes several aggregates, the entry and each of its
// accounts, in one append.
//
//	ledger := book.New(store, store.Snapshots(), logger)
//	posted, err := ledger.Post(ctx, key, entry, book.OpeningAccounts())
//
// Every answer rests on committed events. The read models are updated later, so wait for the result's token before
// reading them.
//
// # Guarantees
//
//   - An entry and its postings are stored atomically. If the entry or any account refuses, nothing is stored.
//   - Each key is posted once, even if several processes post it concurrently.
//
// # Errors
//
//	*RejectedError       a rule was broken; it has the line and the account, and wraps the rule's error
//	any other error      comes from the store; see package aggregate
package book

// Package entry defines the aggregate of a journal entry, which is recorded once and reversed at most once.
//
//	entries := aggregate.NewRepository(store, entry.Type)
//	err := entries.In(work, key).Create(entry.Record{Entry: e}.Decide)
//
// An entry's stream is named by its key. An imported entry's key derives from its content, so Create detects a
// duplicate.
//
// # Guarantees
//
//   - Every recorded entry has passed journal.Check.
//   - An entry is reversed at most once. A reversal is an ordinary entry that refers to the original.
//
// # Errors
//
//	journal.ErrRule      the entry breaks a rule of bookkeeping
//	ErrNotRecorded       there is no entry with this key
//	ErrReversed          the entry was already reversed
//	ErrKeyUsed           a different entry is recorded under the key
package entry

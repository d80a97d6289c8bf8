// Package reports defines the ledger's read models and the queries on them.
//
//	app.Project(reports.All()...)
//	lines, err := reports.Now(ctx, pool)
//
// Four views process the events independently:
//
//	balances     one row per account and commodity
//	movements    one row per account, commodity and day, summed for balances before a date
//	entries      one row per entry, for searches and lookups by key prefix
//	postings     one row per posting, for statements
//
// The views typically lag the log by milliseconds. To read your own write, wait for its token first.
//
// # Guarantees
//
//   - Each event is applied once, even after a crash, because the rows and the checkpoint commit together.
//   - Amounts are exact. Package account explains why every sum fits.
//   - Zero balances and movements have no row.
//
// # Errors
//
//	ErrNoEntry, ErrManyEntries     a key prefix matches no entry, or several
//	any other error                comes from the database or package projection
package reports

package eventlog

import (
	"context"
	"strconv"
	"time"
)

// A caller's transaction can have several appends. Each has its own time, and usually its own savepoint, so the events
// do not show that they belong together. The table joined_appends does.
//
// If such transactions always overlap, the log has no position that lies between all of them. Each therefore holds a
// shared lock, the gate. A request for the exclusive lock waits for the open transactions, and new ones wait behind it.

const (
	gateKey   = `hashtextextended('{schema}.joined_appends', 0)`
	closerKey = `hashtextextended('{schema}.joined_appends', 1)`

	// PassGateSQL is an expression that precedes an append in a transaction that may have several. It must also precede
	// the locks on streams, for which an open transaction may be waiting.
	PassGateSQL = `{schema}.pass_gate(` + gateKey + `)`
	// AdmitSQL is another such expression. It counts $1 events with $2 bytes, and fails with CodeTooLarge if a view could
	// not apply the transaction whole.
	AdmitSQL     = `{schema}.admit_events($1::bigint, $2::bigint)`
	CodeTooLarge = "DB015"
	// NoteAppendSQL is an expression that follows such an append.
	NoteAppendSQL = `{schema}.note_append()`

	// The locks end with the statement, so a frozen process cannot keep the gate closed.
	separateSQL = `
SELECT CASE WHEN set_config('lock_timeout', $1::text, true) IS NOT NULL AND pg_try_advisory_xact_lock(` + closerKey + `)
            THEN pg_advisory_xact_lock(` + gateKey + `) IS NOT NULL ELSE false END`
)

// LaterAppendsSQL selects a row for each append that ends in (after, through] and is not the first of its transaction.
// The row has the append's last position and xmin, and the position at which the transaction begins.
func LaterAppendsSQL(after, through string) string {
	return `SELECT first_position, last_position, xmin FROM {schema}.joined_appends WHERE last_position > ` + after + ` AND last_position <= ` + through
}

// InCommitSQL is true if a committed transaction has one append at or before a position, and another after it.
func InCommitSQL(position string) string {
	return `EXISTS (SELECT FROM {schema}.joined_appends WHERE last_position > ` + position + ` AND first_position <= ` + position + `)`
}

// SeparateCommits holds back new transactions that may have several appends until the open ones have ended. It fails
// after limit, and reports false at once if another worker is doing the same. r must not be in a transaction.
func (r Reader) SeparateCommits(ctx context.Context, limit time.Duration) (separated bool, err error) {
	err = r.queryRow(ctx, separateSQL, strconv.FormatInt(limit.Milliseconds(), 10)).Scan(&separated)
	return separated, err
}

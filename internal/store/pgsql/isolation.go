package pgsql

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ReadCommittedSQL starts an implicit transaction that is read committed, whatever the session's default. The setting
// ends with the transaction. Unlike SET TRANSACTION, it raises no warning outside BEGIN.
const ReadCommittedSQL = `SET transaction_isolation = 'read committed'`

// ReadCommitted returns the DB for a write that may run outside a transaction. At a stricter default level, the write
// could fail on a concurrent one, and make concurrent reads fail. It costs no round trip.
//
// db is returned unchanged if it is in a transaction, or is a direct connection or pool of [NewPool].
func ReadCommitted(db DB) DB {
	if !needsIsolation(db) {
		return db
	}
	return Batcher(func(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
		return SendBetween(ctx, db, ReadCommittedSQL, b)
	})
}

func needsIsolation(db DB) bool {
	switch db := db.(type) {
	case *pgxpool.Pool:
		direct, own := directPools.Load(weak.Make(db))
		return !own || !direct.(*atomic.Bool).Load()
	case *pgxpool.Conn:
		return needsIsolation(db.Conn())
	case *pgx.Conn:
		return db.PgConn().TxStatus() == 'I' && db.PgConn().CustomData()[directKey] != true
	}
	return false
}

// directKey is in a connection's custom data. Its value is true if the session defaults to read committed.
const directKey = "daybook.direct"

// directPools maps a weak pointer to each pool of [NewPool] to the result of [defaultToReadCommitted].
var directPools sync.Map

// defaultToReadCommitted makes read committed the default of new connections, unless they lead through a pooler. direct
// reports whether the latest connection got that default.
func defaultToReadCommitted(cfg *pgxpool.Config) (direct *atomic.Bool) {
	direct = new(atomic.Bool)
	AfterConnect(cfg, func(ctx context.Context, conn *pgx.Conn) error {
		set, err := evaluateIfDirect(ctx, conn, defaultReadCommittedSQL)
		if err != nil {
			return err
		}
		conn.PgConn().CustomData()[directKey] = set
		direct.Store(set)
		return nil
	})
	return direct
}

func rememberDefault(pool *pgxpool.Pool, direct *atomic.Bool) {
	key := weak.Make(pool)
	directPools.Store(key, direct)
	runtime.AddCleanup(pool, func(key weak.Pointer[pgxpool.Pool]) { directPools.Delete(key) }, key)
}

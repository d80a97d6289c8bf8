package consumer

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// ErrTxManaged reports that a handler has tried to end the transaction that commits the checkpoint. Its text is hashed
// into the fingerprints of stored dead letters.
var ErrTxManaged = errors.New("consumer: the transaction is committed together with the checkpoint: return nil to commit it or an error to roll it back; " +
	"Begin gives a savepoint of your own")

// Guard wraps tx for user code, which must not commit it or roll it back. Savepoints from Begin work as usual.
func Guard(tx pgx.Tx) pgx.Tx { return guarded{tx} }

type guarded struct{ pgx.Tx }

func (guarded) Commit(context.Context) error   { return ErrTxManaged }
func (guarded) Rollback(context.Context) error { return ErrTxManaged }

// CheckOpen returns an error if a handler that returned nil has left tx unusable.
func CheckOpen(tx pgx.Tx) error {
	switch conn := tx.Conn().PgConn(); {
	case conn.IsClosed():
		return errors.New("consumer: the handler returned nil, but the connection was closed: return the error of the statement that failed")
	case conn.IsBusy():
		return errors.New("consumer: the handler returned nil, but left a result unread: close its Rows and BatchResults, and scan each Row")
	case conn.TxStatus() == 'E':
		return errors.New("consumer: the handler returned nil, but a statement had failed: return its error, or run it in a savepoint (tx.Begin)")
	case conn.TxStatus() != 'T':
		return fmt.Errorf("consumer: the handler ended the transaction by itself: %w", ErrTxManaged)
	}
	return nil
}

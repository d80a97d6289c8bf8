package sqlqueue

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/messaging/broker"
)

var errUnlocked = fmt.Errorf("sqlqueue: the message's transaction has ended: call TxFromContext within %v", lockTime)

type beginFunc func(context.Context) (pgx.Tx, error)

// delivery is the context of one attempt to deliver a message. It begins a transaction only when the handler calls
// [sql.TxFromContext], because a transaction that writes hides new messages from all subscribers of the server.
type delivery struct {
	context.Context
	begin beginFunc

	mu  sync.Mutex
	tx  pgx.Tx
	err error // of begin, or pgx.ErrTxClosed after finish
}

// Value returns the transaction for the context key of watermill-sql. The key is unexported, so it is recognized by its
// package.
func (d *delivery) Value(key any) any {
	if key == nil || reflect.TypeOf(key).PkgPath() != reflect.TypeFor[sql.PgxTx]().PkgPath() {
		return d.Context.Value(key)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tx == nil && d.err == nil {
		d.tx, d.err = d.begin(d.Context)
	}
	if d.err != nil {
		return failedTx{d.err}
	}
	return sql.TxFromPgx(boundTx{d.tx, d.Context})
}

// finish commits the handler's writes if the message was acknowledged, and rolls them back otherwise. done reports
// whether the delivery succeeded, and asked whether the handler asked for the transaction.
func (d *delivery) finish(acked bool) (done, asked bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	failed := d.err != nil
	if d.err = pgx.ErrTxClosed; failed || d.tx == nil {
		return acked && !failed, failed
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(d.Context), lockTime)
	defer cancel()
	defer broker.CancelAfterGrace(d.Context, ctx, leaveTimeout, cancel)()
	if !acked {
		// A pool's transaction has released its connection by now. A savepoint has not, and its batch must not commit.
		if err := d.tx.Rollback(ctx); err != nil && !errors.Is(err, pgx.ErrTxClosed) {
			if _, pooled := d.tx.(*pgxpool.Tx); !pooled {
				_ = d.tx.Conn().Close(ctx)
			}
		}
		return false, true
	}
	return d.tx.Commit(ctx) == nil, true
}

// boundTx supplies the context that [sql.TxFromPgx] leaves nil.
type boundTx struct {
	pgx.Tx
	ctx context.Context
}

func (t boundTx) Commit(context.Context) error   { return t.Tx.Commit(t.ctx) }
func (t boundTx) Rollback(context.Context) error { return t.Tx.Rollback(t.ctx) }

// failedTx is a transaction that could not begin.
type failedTx struct{ err error }

func (t failedTx) ExecContext(context.Context, string, ...any) (sql.Result, error) { return nil, t.err }
func (t failedTx) QueryContext(context.Context, string, ...any) (sql.Rows, error)  { return nil, t.err }
func (t failedTx) Commit() error                                                   { return t.err }
func (t failedTx) Rollback() error                                                 { return t.err }

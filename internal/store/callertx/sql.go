package callertx

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Execer is a *sql.Tx, or a value that forwards to one.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

const (
	// probeSQL is for a wrapper, which may execute it without its argument, or with the argument's text appended. Neither
	// aborts the transaction.
	probeSQL = `SELECT 1 -- daybook`
	// borrowSQL is never executed. It has a parameter, for a driver or wrapper that prepares it and counts the arguments.
	borrowSQL = `SELECT $1::text /* daybook */`
	emptySQL  = `/* daybook */`
)

var errOtherDriver = errors.New("the driver is not pgx")

// FromSQL returns the Tx for tx. Its first use reports an invalid tx.
//
// A *sql.Tx does not expose its connection. But the pgx driver passes the connection to an argument that is a
// pgx.QueryRewriter, while database/sql holds that connection's lock. The call of ExecContext runs as a coroutine, and
// is suspended there for as long as the connection is borrowed.
func FromSQL(tx Execer) *Tx {
	t := &Tx{source: tx}
	statement := probeSQL // guarded by t.mu
	if _, direct := tx.(*sql.Tx); direct {
		statement = borrowSQL
	}
	t.borrow = func(ctx context.Context) (pgx.Tx, func(string) error, error) {
		if _, ok := tx.(driver.Tx); !ok {
			return nil, nil, t.invalid("is not a transaction", "pass a *sql.Tx; with GORM, pass tx.Statement.ConnPool inside db.Transaction")
		}
		if err := ctx.Err(); err != nil {
			return nil, nil, err
		}
		conn, finish := requestLoan(ctx, tx, statement)
		if conn == nil && statement == probeSQL && isArgumentCount(finish("")) {
			statement = borrowSQL
			conn, finish = requestLoan(ctx, tx, statement)
		}
		if conn == nil {
			return nil, nil, t.explainNoLoan(finish(""))
		}
		native, err := t.nativeTx(ctx, conn)
		if err != nil {
			_ = finish("")
			return nil, nil, err
		}
		return native, finish, nil
	}
	return t
}

// requestLoan passes a [loan] to tx with a statement. conn is nil if the loan has not reached pgx. finish ends the call,
// and returns its error each time.
func requestLoan(ctx context.Context, tx Execer, statement string) (conn *pgx.Conn, finish func(last string) error) {
	execCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var l loan
	var execErr error
	next, resume := iter.Pull(func(yield func(*pgx.Conn) bool) {
		l.yield = yield
		_, execErr = tx.ExecContext(execCtx, statement, &l)
	})
	finish = func(last string) error {
		defer cancel()
		defer time.AfterFunc(cleanupTimeout, cancel).Stop()
		l.last = last
		resume()
		return execErr
	}
	stop := context.AfterFunc(ctx, cancel) // a wrapper may prepare the statement first
	conn, _ = next()
	stop()
	return conn, finish
}

// isArgumentCount reports whether err may be the refusal of a prepared statement to take an argument. database/sql has no
// type for that error, so any counts that has no other known cause.
func isArgumentCount(err error) bool {
	return err != nil && !errors.Is(err, errOtherDriver) && !errors.Is(err, context.Canceled) && !errors.Is(err, driver.ErrBadConn) &&
		!errors.As(err, new(*pgconn.PgError))
}

// loan is the argument through which the driver lends its connection.
type loan struct {
	yield func(*pgx.Conn) bool
	last  string
}

// RewriteQuery returns a statement even if there is none to run. An error would save that round trip, but every tracer
// would report it.
func (l *loan) RewriteQuery(_ context.Context, conn *pgx.Conn, _ string, _ []any) (string, []any, error) {
	l.yield(conn)
	return cmp.Or(l.last, emptySQL), nil, nil
}

// Value is called by other drivers, before they send anything.
func (*loan) Value() (driver.Value, error) { return nil, errOtherDriver }

func (t *Tx) explainNoLoan(err error) error {
	switch {
	case errors.Is(err, sql.ErrTxDone):
		return t.ended(err)
	case errors.Is(err, driver.ErrBadConn):
		return fmt.Errorf("%w: %w", err, pgconn.ErrConnClosed) // marks it as an outage
	case errors.Is(err, context.Canceled):
		return err
	}
	const usePgx = `import _ "github.com/jackc/pgx/v5/stdlib" and call sql.Open("pgx", url)`
	if path, inner := wrappedTx(reflect.ValueOf(t.source), 0); path != "" {
		// A wrapper such as bun.Tx formats the statement itself, so its error says nothing to the caller.
		return t.invalid("does not pass arguments on to pgx v5",
			"pass tx"+path+", the *sql.Tx in it; that uses "+driverOf(inner)+", and if this is not pgx v5, "+usePgx)
	}
	if _, direct := t.source.(*sql.Tx); err == nil && !direct {
		return t.invalid("does not pass arguments on to pgx v5", "pass the *sql.Tx that it wraps")
	}
	if err == nil || errors.Is(err, errOtherDriver) {
		return t.invalid("uses "+driverOf(t.source)+", which is not pgx v5 or does not pass arguments on to it", usePgx)
	}
	return err
}

// wrappedTx finds a *sql.Tx in the exported or embedded fields of v, and returns its selector, such as ".Tx". The
// selector is empty if there is none.
func wrappedTx(v reflect.Value, depth int) (path string, _ *sql.Tx) {
	const maxDepth = 4
	v = reflect.Indirect(v)
	if v.Kind() != reflect.Struct || depth == maxDepth {
		return "", nil
	}
	for f, value := range v.Fields() {
		if f.IsExported() {
			if tx, ok := value.Interface().(*sql.Tx); ok {
				return "." + f.Name, tx
			}
		}
		if !f.Anonymous {
			continue
		}
		if path, tx := wrappedTx(value, depth+1); path != "" {
			return "." + f.Name + path, tx
		}
	}
	return "", nil
}

// driverOf names the driver of a *sql.Tx. database/sql does not export it, so the result may be "a driver".
func driverOf(tx any) string {
	field := func(v reflect.Value, name string) reflect.Value {
		for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
			v = v.Elem()
		}
		if v.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		return v.FieldByName(name)
	}
	connector := field(field(reflect.ValueOf(tx), "db"), "connector")
	for _, v := range []reflect.Value{field(connector, "driver"), connector} {
		if v.Kind() == reflect.Interface && !v.IsNil() {
			return "the driver " + v.Elem().Type().String()
		}
	}
	return "a driver"
}

// nativeTx returns a pgx.Tx for the open transaction of conn. Only pgx can create a complete one, so each connection
// keeps one that was begun with an empty statement and never ends.
func (t *Tx) nativeTx(ctx context.Context, conn *pgx.Conn) (pgx.Tx, error) {
	const key = "daybook.tx"
	if err := t.checkState(conn); err != nil { // BeginTx would close a busy connection
		return nil, err
	}
	known := conn.PgConn().CustomData()
	if tx, ok := known[key].(borrowedTx); ok {
		return tx, nil
	}
	tx, err := conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: emptySQL})
	if err != nil {
		return nil, err
	}
	known[key] = borrowedTx{tx}
	return borrowedTx{tx}, nil
}

type borrowedTx struct{ pgx.Tx }

var errBorrowed = errors.New("daybook: the transaction belongs to the application: return an error instead of ending it")

func (borrowedTx) Commit(context.Context) error   { return errBorrowed }
func (borrowedTx) Rollback(context.Context) error { return errBorrowed }

func isNil(v any) bool {
	value := reflect.ValueOf(v)
	return !value.IsValid() || value.Kind() == reflect.Pointer && value.IsNil()
}

// Package handlertx provides the transaction that a projection's Setup and handlers work in. It batches queued statements,
// resolves table names in the schema of one version, and finds out which tables the user's code wrote.
package handlertx

import (
	"context"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// maxQueued bounds the statements of one round trip.
const maxQueued = 1000

// Session is the state that handlers share during one batch of events. It is not safe for concurrent use.
type Session struct {
	// Event is the index of the event that is being handled.
	Event int
	// Moved is set if that event has had its effects in another store.
	Moved bool

	ctx    context.Context
	tx     pgx.Tx
	conn   *pgx.Conn
	tag    string
	scope  Scope // see Confine
	outer  Scope // that of the handler in whose transaction this session runs
	batch  pgx.Batch
	events []int // the event index of each queued statement
	err    error
	uses   int // see Uses

	mu       sync.Mutex // a handler may pass its context to other goroutines
	handling copies.Handling
}

type sessionKey struct{}

// Open starts a session and returns the context and transaction for handlers. Sessions with different tags share no cached
// statements: the same SQL may have other column types in another version.
func Open(ctx context.Context, tx pgx.Tx, tag string) (*Session, context.Context, pgx.Tx) {
	s := &Session{ctx: ctx, tx: tx, conn: tx.Conn()}
	if outer := From(ctx); outer != nil && outer.conn == s.conn { // a handler has appended, and an inline projection runs
		s.outer = outer.scope
		s.scope = outer.scope
	}
	if tag != "" {
		s.tag = "\n/* " + tag + " */"
	}
	ctx = copies.With(ctx, s)
	return s, context.WithValue(ctx, sessionKey{}, s), s.wrap(consumer.Guard(tx), false)
}

// From returns the session of a handler's context, or nil.
func From(ctx context.Context) *Session {
	s, _ := ctx.Value(sessionKey{}).(*Session)
	return s
}

// Handle announces the event whose handlers run next.
func (s *Session) Handle(e *eventstore.RecordedEvent, inline bool, past *copies.Past) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handling = copies.Handling{Position: e.Position, RecordedAt: e.RecordedAt, Stream: e.Stream, CausationID: e.Metadata.CausationID, Inline: inline, Past: past}
}

// Handling implements [copies.Recorder].
func (s *Session) Handling() copies.Handling {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.handling
}

// Queue adds a statement to the next round trip.
func (s *Session) Queue(sql string, args []any) {
	if s.err != nil {
		return
	}
	s.uses++
	s.refuseVersions(sql)
	s.batch.Queue(s.tagged(sql), args...)
	if s.events = append(s.events, s.Event); len(s.events) >= maxQueued {
		s.Flush()
	}
}

// Uses returns a number that grows whenever a statement is queued or the transaction is used.
func (s *Session) Uses() int { return s.uses }

// Scope is the tenant for which a handler runs.
type Scope struct {
	// Tenant is empty in a store without tenants.
	Tenant string
	// Global is set if the handler reads the rows of all tenants.
	Global bool
}

// Confine makes later statements see only the tenant's rows in the SQL views of read models, and refuses those that name
// the table of a version. They also fail if they write a row of another tenant, or of none, in the Tables of any
// projection. It applies until [Session.Release], or until the transaction ends.
func (s *Session) Confine(scope Scope) {
	if scope.Tenant == "" {
		scope = Scope{}
	}
	if scope == s.scope {
		return
	}
	s.scope = scope
	reading := scope.Tenant
	if scope.Global {
		reading = tenantsql.AllTenants
	}
	s.Queue(confineSQL, []any{scope.Tenant, reading})
}

// confineSQL sets the tenant that later statements may write, and the one that they read.
const confineSQL = `SELECT set_config('daybook.handling', $1, true), set_config('daybook.reading', $2, true)`

// refuseVersions queues the check of the version tables that a confined statement may name.
func (s *Session) refuseVersions(sql string) {
	if s.scope.Tenant == "" || s.scope.Global {
		return
	}
	if names := tenantsql.VersionNames(sql); names != nil {
		s.Queue(tenantsql.RefuseVersionsSQL, []any{names})
	}
}

// Release undoes [Session.Confine] for the other users of the transaction, and sends the queued statements.
func (s *Session) Release() {
	s.Confine(s.outer)
	s.Flush()
}

// Err returns the failure of a queued statement. It is a [*consumer.EventError] if the event is known.
func (s *Session) Err() error { return s.err }

// Flush sends the queued statements, unless the handler is still reading a result. Check [Session.Err] afterwards.
func (s *Session) Flush() {
	if len(s.events) == 0 || s.tx.Conn().PgConn().IsBusy() {
		return
	}
	defer s.discard()
	done := 0
	count := func(pgconn.CommandTag) error { done++; return nil }
	for _, q := range s.batch.QueuedQueries {
		q.Exec(count)
	}
	err := s.tx.SendBatch(s.ctx, &s.batch).Close()
	if err == nil {
		return
	}
	s.err = fmt.Errorf("queued statement: %w", err)
	// pgx prepares and encodes all statements before it runs the first, so without a result any of them may have failed.
	last := len(s.events) - 1
	if done > 0 || s.events[0] == s.events[last] {
		s.err = &consumer.EventError{Index: s.events[min(done, last)], Err: s.err}
	}
}

func (s *Session) discard() { s.batch, s.events = pgx.Batch{}, s.events[:0] }

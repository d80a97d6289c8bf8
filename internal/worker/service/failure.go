package service

import (
	"context"
	"errors"
	"net"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// failure holds the facts about an error that decide whether a worker waits for its end. The functions below combine
// them. TestWorkersClassifyFailures shows how their answers differ.
type failure struct {
	outage      bool // see [pgsql.IsOutage]
	contention  bool // see [pgsql.IsContention]
	newerSchema bool // the schema is newer than this program
	answered    bool // the server has sent an error
	unreached   bool // a network error, an expired context, or a statement that was never sent
	busy        bool // the store asks for a retry
	noKeys      bool // the encryption keys are unavailable
}

func classify(err error) failure {
	_, answered := errors.AsType[*pgconn.PgError](err)
	_, network := errors.AsType[net.Error](err)
	return failure{
		outage:      pgsql.IsOutage(err),
		contention:  pgsql.IsContention(err),
		newerSchema: pgsql.Is(err, "DB006"),
		answered:    answered,
		unreached:   network || pgconn.SafeToRetry(err),
		busy:        errors.Is(err, eventstore.ErrBusy) || errors.Is(err, eventstore.ErrUnconfirmed),
		noKeys:      errors.Is(err, personal.ErrUnavailable),
	}
}

func (f failure) unavailable() bool {
	return f.outage || f.contention || f.newerSchema || !f.answered && (f.unreached || f.busy || f.noKeys)
}

// Unavailable reports whether err means that the database is unreachable or busy, or that its schema is newer than this
// program. Such an error is retried without counting an attempt.
func Unavailable(err error) bool { return classify(err).unavailable() }

// Down is like [Unavailable], but false if the database is merely contended or busy.
func Down(err error) bool {
	f := classify(err)
	return f.unavailable() && !f.contention && !f.busy
}

// Postpones is like [Unavailable] for the error of a handler that has a time limit. The end of its context alone is the
// handler's failure. A handler that asks for a retry is believed, whatever the server has answered.
func Postpones(err error) bool {
	f := classify(err)
	ended := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	return f.busy || f.outage || f.contention || !ended && f.unavailable()
}

// Marked reports whether Daybook has marked err as an outage of the store or of the encryption keys. The mark counts
// even if user code has returned err.
func Marked(err error) bool {
	return errors.Is(err, eventstore.ErrUnavailable) || errors.Is(err, personal.ErrUnavailable)
}

// Aborted reports whether the server has ended a transaction through no fault of its values: by a transient error, a
// rollback (SQLSTATE class 40) or a timeout (class 57).
func Aborted(err error) bool {
	return pgsql.IsTransient(err) || pgsql.Is(err, pgsql.IdleInTransaction, "40", "57")
}

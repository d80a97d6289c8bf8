package service

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/outage"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// probeTimeout limits the statement of [Pool.ConfirmOutage].
const probeTimeout = 5 * time.Second

// OwnOutage reports whether an error of user code proves an outage of the store's database. That is the case if the
// error matches [outage.ErrUnavailable] or is a failure to connect to that database. OwnOutage sends no query.
func (p *Pool) OwnOutage(err error) bool {
	if errors.Is(err, outage.ErrUnavailable) {
		return true
	}
	failed, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok || failed.Config == nil {
		return false
	}
	own, other := p.Work.Config().ConnConfig, failed.Config
	return other.Host == own.Host && other.Port == own.Port && other.Database == own.Database && other.User == own.User
}

// ConfirmOutage is like [Pool.OwnOutage], but also checks outage errors that may come from another server, such as
// those of a handler's own pool. Such an error counts if a probe of the store's database fails too. The caller must
// hold no connection.
func (p *Pool) ConfirmOutage(ctx context.Context, err error) bool {
	if own := p.OwnOutage(err); own || !pgsql.IsOutage(err) {
		return own
	}
	// A server with a full disk still accepts writes to existing pages, so the probe makes it write a temporary file.
	rows := 0
	if pgsql.Is(err, outage.DiskFull) {
		rows = 100_000
	}
	readOnly := false
	probeErr := p.Work.AcquireFunc(ctx, func(conn *pgxpool.Conn) error { // a busy pool is not an outage
		ctx, cancel := p.Latency.WithTimeout(ctx, probeTimeout)
		defer cancel()
		return conn.QueryRow(ctx, probeSQL, rows).Scan(&readOnly, nil)
	})
	return readOnly || pgsql.IsOutage(probeErr) || ctx.Err() == nil && errors.Is(probeErr, context.DeadlineExceeded)
}

const probeSQL = `
SELECT current_setting('transaction_read_only')::bool,
       (SELECT count(*) FROM generate_series(1, CASE WHEN set_config('work_mem', '64kB', true) <> '' THEN $1::int END))`

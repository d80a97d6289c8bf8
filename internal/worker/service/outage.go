package service

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// probeTimeout limits the statement of [Pool.ConfirmOutage].
const probeTimeout = 5 * time.Second

// OwnOutage reports whether an error of user code proves an outage of the store's database. That is the case if the
// error matches [outage.ErrUnavailable] and is not another store's, or is a failure to connect to that database. OwnOutage
// sends no query.
func (p *Pool) OwnOutage(err error) bool {
	if errors.Is(err, outage.ErrUnavailable) {
		return !outage.Elsewhere(p.Attribute(err))
	}
	other := unreached(err)
	return other != nil && p.leadsTo(other) && other.User == p.Work.Config().ConnConfig.User
}

// Attribute adds the mark of [outage.MarkElsewhere] to an error of user code that has failed to connect to another store.
func (p *Pool) Attribute(err error) error {
	if other := unreached(err); other != nil && !p.leadsTo(other) {
		return outage.MarkElsewhere(err)
	}
	return err
}

// unreached returns the settings of the connection that err has failed to open, or nil.
func unreached(err error) *pgconn.Config {
	if failed, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		return failed.Config
	}
	return nil
}

func (p *Pool) leadsTo(other *pgconn.Config) bool {
	own := p.Work.Config().ConnConfig
	return other.Host == own.Host && other.Port == own.Port && other.Database == own.Database
}

// ConfirmOutage is like [Pool.OwnOutage], but also checks outage errors that may come from another server, such as
// those of a handler's own pool. Such an error counts if a probe of the store's database fails too. The caller must
// hold no connection.
func (p *Pool) ConfirmOutage(ctx context.Context, err error) bool {
	if own := p.OwnOutage(err); own || !pgsql.IsOutage(err) || outage.Elsewhere(err) {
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

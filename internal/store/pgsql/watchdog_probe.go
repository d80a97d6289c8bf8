package pgsql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// sessionState is what the server reports of a suspect.
type sessionState int

const (
	sessionUnknown sessionState = iota // the session has ended, or a pooler hides it and nothing like it is working
	sessionIdle                        // the session waits for its client
	sessionWorking                     // the session computes, or waits for a lock, the disk or a standby
)

// probe is a new connection that inspects the sessions of other connections.
type probe struct {
	conn       *pgconn.PgConn
	disconnect func()
	opened     time.Time
}

// probeKey marks a probe in its custom data.
const probeKey = "daybook.probe"

// IsProbe tells the hooks of a pool whether conn is the probe of a [Watchdog], which takes no place in any pool.
func IsProbe(conn *pgx.Conn) bool { return conn.PgConn().CustomData()[probeKey] != nil }

func openProbe(ctx context.Context, cfg *pgxpool.Config) (*probe, error) {
	opened := time.Now()
	cfg = cfg.Copy()
	Configure(cfg, func(c *pgx.ConnConfig) {
		c.BuildContextWatcherHandler = InterruptAtOnce
		c.AfterConnect = chain(c.AfterConnect, func(_ context.Context, conn *pgconn.PgConn) error {
			conn.CustomData()[probeKey] = true
			return nil
		})
	})
	conn, disconnect, err := Connect(ctx, cfg)
	if err != nil {
		return nil, err
	}
	p := &probe{conn: conn.PgConn(), disconnect: disconnect, opened: opened}
	if p.conn.ParameterStatus("in_hot_standby") == "on" {
		p.close()
		return nil, errors.New("a standby does not know the sessions of other servers")
	}
	return p, nil
}

// close does not wait for the server, which may not answer.
func (p *probe) close() {
	p.disconnect()
	CloseSocket(p.conn)
}

// query returns the rows of sql. It runs as the role that logged in, which may see and terminate its own sessions.
func (p *probe) query(ctx context.Context, sql string) ([][][]byte, error) {
	results, err := p.conn.Exec(ctx, "SET LOCAL ROLE NONE; "+sql).ReadAll()
	if err != nil {
		return nil, err
	}
	return results[len(results)-1].Rows, nil
}

func (p *probe) sessionState(ctx context.Context, s suspect, tick time.Duration) (sessionState, error) {
	oldest := (time.Since(s.dialed) - time.Duration(s.requested.Load())).Seconds() + p.slack()
	youngest := tick
	if !s.seen.firstProbe.IsZero() {
		youngest = time.Since(s.seen.firstProbe)
	}
	rows, err := p.query(ctx, fmt.Sprintf(sessionStateSQL, p.conn.PID(), s.conn.PID(), oldest, youngest.Seconds(), s.user))
	switch {
	case err != nil || len(rows) == 0:
		return sessionUnknown, err
	case string(rows[0][0]) == "t":
		return sessionWorking, nil
	}
	return sessionIdle, nil
}

// slack is the uncertainty, in seconds, of comparing a duration in this process with one on the server.
func (p *probe) slack() float64 { return (2*maxTick + time.Since(p.opened)).Seconds() }

// A pooler announces its own process IDs. Behind one, any statement of the role may be the suspect's, if it began after
// the request and its work began before the first probe. A pooler serves in order, so the request was not queued longer.
// The activity of a role other than the probe's is hidden, and counts as work.
const sessionStateSQL = `
SELECT a.working
  FROM (SELECT *, coalesce(wait_event, '') NOT IN ('ClientRead', 'ClientWrite') AS working FROM pg_stat_activity) a
 WHERE a.usename IN (session_user, convert_from(decode('%[5]x', 'hex'), 'UTF8')::name)
   AND a.datname = current_database() AND a.pid <> pg_backend_pid()
   AND CASE WHEN pg_backend_pid() = %[1]d THEN a.pid = %[2]d
       ELSE a.working AND (coalesce(a.state, 'disabled') = 'disabled' OR a.query_start > now() - make_interval(secs => %[3]f)
                       AND least(a.xact_start, a.query_start) < now() - make_interval(secs => %[4]f)) END
 LIMIT 1`

// terminate ends the session of s. If that fails, the server's timeouts apply.
func (p *probe) terminate(ctx context.Context, s suspect) {
	oldest, youngest := time.Since(s.dialed).Seconds()+p.slack(), time.Since(s.connected).Seconds()-p.slack()
	_, _ = p.query(ctx, fmt.Sprintf(terminateSQL, s.conn.PID(), oldest, youngest))
}

// The age tells the session from a later one with the same process ID, or from one on another server.
const terminateSQL = `
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
 WHERE pid = %d AND usename = session_user AND datname = current_database()
   AND backend_start BETWEEN now() - make_interval(secs => %f) AND now() - make_interval(secs => %f)`

package postgrestest

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
)

// maxIdleAdmins limits the idle admin connections per server. More tests than that rarely start or end at the same
// time.
const maxIdleAdmins = 2

// admins caches the connections that create and drop databases, because connecting costs as much as those statements.
// It is not a pgxpool.Pool, whose goroutines would trigger the leak detectors of tests.
var admins = adminConns{idle: map[string][]*pgx.Conn{}}

type adminConns struct {
	mu   sync.Mutex
	idle map[string][]*pgx.Conn // by URL
}

// with calls do with exclusive use of a connection. The connection is cached afterwards, with its session state, unless
// do fails.
func (a *adminConns) with(ctx context.Context, url string, do func(*pgx.Conn) error) error {
	conn := a.take(url)
	if conn != nil && conn.Ping(ctx) != nil { // the server restarted or ended the session
		_ = conn.Close(ctx)
		conn = nil
	}
	if conn == nil {
		var err error
		if conn, err = pgx.Connect(ctx, url); err != nil {
			return err
		}
	}
	err := do(conn)
	// SyncConn ends the reader goroutine that pgx starts during a slow write.
	if err != nil || conn.PgConn().SyncConn(ctx) != nil || !a.put(url, conn) {
		_ = conn.Close(ctx)
	}
	return err
}

func (a *adminConns) take(url string) *pgx.Conn {
	a.mu.Lock()
	defer a.mu.Unlock()
	list := a.idle[url]
	if len(list) == 0 {
		return nil
	}
	last := len(list) - 1
	a.idle[url] = list[:last]
	return list[last]
}

func (a *adminConns) put(url string, conn *pgx.Conn) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if conn.IsClosed() || len(a.idle[url]) >= maxIdleAdmins {
		return false
	}
	a.idle[url] = append(a.idle[url], conn)
	return true
}

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
)

// These environment variables configure the test binary when it runs as the program. crashPointEnv is "point:n": the
// process kills itself the nth time it reaches the point. If crashServerEnv names a file, the process instead creates
// that file to have PostgreSQL killed, and waits until it is removed.
const (
	crashPointEnv  = "LEDGER_TEST_CRASH"
	crashServerEnv = "LEDGER_TEST_CRASH_SERVER"
)

func crashEnv(point string, nth int) string {
	return fmt.Sprintf("%s=%s:%d", crashPointEnv, point, nth)
}

// The crash points: the places where a crash is most likely to lose or duplicate data.
const (
	atMigration       = "migration begun"            // the schema is missing or incomplete
	atInstall         = "read models half installed" // the tables are created but not committed
	atLease           = "lease taken"                // a dead process will own the projections
	atWritten         = "append written"             // the events are in an uncommitted transaction
	atStored          = "append stored"              // committed, but the caller has no confirmation
	atPublished       = "page published"             // published, but the relay's checkpoint has not moved
	atCheckpointSent  = "before checkpoint save"     // the relay is about to save its checkpoint
	atCheckpointSaved = "checkpoint saved"           // saved, but the relay has not moved on
	atBatchSent       = "batch about to be sent"     // events are folded, but no row is written
	atBatchPartResult = "partial batch result"       // the outcome of the commit is unknown
	atBatchCommitted  = "batch committed"            // committed, but the runner has not moved on
	atReport          = "before report"              // the import is complete, but nothing is printed
)

// crashAt installs a crasher for a "point:n" value. It does nothing if text is empty or malformed.
func (p *program) crashAt(text string) {
	point, nth, _ := strings.Cut(text, ":")
	n, err := strconv.Atoi(nth)
	if err != nil {
		return
	}
	c := &crasher{point: point, requestFile: os.Getenv(crashServerEnv)}
	c.remaining.Store(int64(n))
	p.configurePool = func(config *pgxpool.Config) { config.ConnConfig.Tracer = c }
	p.storeConfig = postgres.Config{Observer: c}
	p.observer = c
	p.stdout = c
}

// crasher kills the process, like kill -9, the nth time it reaches a crash point.
type crasher struct {
	eventstore.NopObserver
	point       string
	remaining   atomic.Int64
	requestFile string // if set, the crasher creates this file to have PostgreSQL killed instead
}

func (c *crasher) reached(point string) {
	if c.isDue(point) {
		c.crash()
	}
}

func (c *crasher) isDue(point string) bool { return point == c.point && c.remaining.Add(-1) == 0 }

func (c *crasher) crash() {
	if c.requestFile == "" {
		self, _ := os.FindProcess(os.Getpid()) // cannot fail for the current process
		_ = self.Kill()
		select {} // wait for the signal
	}
	if err := os.WriteFile(c.requestFile, nil, 0o600); err != nil {
		panic(err)
	}
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for {
		if _, err := os.Stat(c.requestFile); err != nil {
			return
		}
		<-ticker.C
	}
}

func (c *crasher) ObserveAppend(eventstore.AppendObservation) { c.reached(atStored) }

func (c *crasher) ObserveBatch(o eventstore.BatchObservation) {
	if o.Events > 0 {
		c.reached(atBatchCommitted)
	}
}

func (c *crasher) ObservePublish(o eventstore.PublishObservation) {
	if o.Messages > 0 {
		c.reached(atPublished)
	}
}

func (c *crasher) Write(text []byte) (int, error) {
	c.reached(atReport)
	return os.Stdout.Write(text)
}

type traceKey struct{}

var insertsEvents = regexp.MustCompile(`INSERT INTO \S+\.events\b`)

func (c *crasher) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if strings.Contains(data.SQL, "CREATE TABLE") || strings.Contains(data.SQL, "CREATE SCHEMA") {
		c.reached(atMigration)
	}
	return context.WithValue(ctx, traceKey{}, data.SQL)
}

func (c *crasher) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	if sql, _ := ctx.Value(traceKey{}).(string); strings.Contains(sql, ".segments AS s\n     SET owner") {
		c.reached(atLease)
	}
}

// TraceBatchStart distinguishes projection batches from relay batches by the tables that they write.
func (c *crasher) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	appends := slices.ContainsFunc(data.Batch.QueuedQueries, func(q *pgx.QueuedQuery) bool { return insertsEvents.MatchString(q.SQL) })
	if appends && c.isDue(atWritten) {
		data.Batch.Queue("BEGIN").Exec(func(pgconn.CommandTag) error { // the batch then ends without a commit
			c.crash()
			return io.ErrUnexpectedEOF // PostgreSQL was killed
		})
	}
	point, commits := "", false
	for _, q := range data.Batch.QueuedQueries {
		switch {
		case strings.HasPrefix(q.SQL, "CREATE TABLE") && strings.Contains(q.SQL, "readmodels"):
			c.reached(atInstall)
		case strings.Contains(q.SQL, "commit_batch"):
			commits = true
		case strings.Contains(q.SQL, "outbox_tails"):
			point = atCheckpointSent
		case strings.Contains(q.SQL, "readmodels"):
			point = atBatchSent
		}
	}
	if !commits { // a relay also uses outbox_tails when it starts
		return ctx
	}
	c.reached(point)
	return context.WithValue(ctx, traceKey{}, point)
}

func (c *crasher) TraceBatchQuery(_ context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	if strings.Contains(data.SQL, "readmodels") && strings.Contains(data.SQL, "INSERT") {
		c.reached(atBatchPartResult)
	}
}

func (c *crasher) TraceBatchEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchEndData) {
	if point, _ := ctx.Value(traceKey{}).(string); point == atCheckpointSent {
		c.reached(atCheckpointSaved)
	}
}

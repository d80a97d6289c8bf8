package postgres_test

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A restore resets the fencing tokens of consumers to values that a disconnected process may still hold. Every new
// epoch therefore assigns different tokens, even when the same backup is restored twice.
func TestNewEpochChangesFencingTokens(t *testing.T) {
	t.Parallel()
	_, pool := freshStore(t, postgres.Config{})
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('frozen', 1, 'projection')`)
	mustExec(t, pool, `INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, epoch, floor) VALUES ('frozen', 1, 0, 0, 63, 5, 10)`)
	commit := func() error {
		_, err := pool.Exec(t.Context(), `SELECT daybook.commit_batch('frozen', 1, 0, 5, 0, 10, 10, '{}', '{}', '{}', '{}', false)`)
		return err
	}
	seen := map[int64]bool{5: true}
	for _, action := range []postgres.EpochAction{postgres.EpochKeep, postgres.EpochNew, postgres.EpochNew} {
		mustExec(t, pool, `UPDATE daybook.segments SET epoch = 5 WHERE consumer = 'frozen'`) // the value in the backup
		if _, err := postgres.SetEpoch(t.Context(), pool, "", action); err != nil {
			t.Fatal(err)
		}
		epoch := livetest.QueryValue[int64](t, pool, `SELECT epoch FROM daybook.segments WHERE consumer = 'frozen'`)
		err := commit()
		var pg *pgconn.PgError
		switch {
		case action == postgres.EpochKeep && (err != nil || epoch != 5):
			t.Errorf("EpochKeep: got fencing token %d and commit error %v, want 5 and nil", epoch, err)
		case action == postgres.EpochNew && (seen[epoch] || !errors.As(err, &pg) || pg.Code != "DB002"):
			t.Errorf("EpochNew: got fencing token %d and commit error %v, want an unused token and SQLSTATE DB002", epoch, err)
		}
		seen[epoch] = true
	}
}

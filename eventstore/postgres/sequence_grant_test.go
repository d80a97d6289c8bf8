package postgres_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestMissingSequenceGrantIsNamed(t *testing.T) {
	t.Parallel()
	writer, pool := freshStore(t, postgres.Config{})
	mustAppend(t, writer, eventstore.To(newStream("s"), eventstore.NoStream, manyEvents(6)...))
	ctx, monitor := t.Context(), livetest.RuntimeRole(t, pool, "")
	store, role := openStore(t, monitor, postgres.Config{}), pgsql.Quote(monitor.Config().ConnConfig.User)
	mustExec(t, pool, "REVOKE ALL ON SEQUENCE daybook.log_position FROM "+role)

	grant := `GRANT SELECT ON SEQUENCE "daybook".log_position TO ` + role
	_, openErr := postgres.New(ctx, monitor, postgres.Config{})
	_, statusErr := store.Status(ctx)
	_, checkErr := store.Check(ctx, 10)
	for call, err := range map[string]error{"New": openErr, "Status": statusErr, "Check": checkErr} {
		if !pgsql.Is(err, pgsql.InsufficientPrivilege) || !strings.Contains(err.Error(), grant) {
			t.Errorf("%s: got %v, want the grant", call, err)
		}
	}
	mustExec(t, pool, grant)
	if status, err := store.Status(ctx); err != nil || status.SafeHead.Ordinal() != 6 {
		t.Errorf("after the grant: safe head %s, %v", status.SafeHead, err)
	}
}
